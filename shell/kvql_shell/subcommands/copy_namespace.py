"""The steps of ``kvql copy`` for one namespace: its definition and its pairs."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace

from kvql import ast
from kvql.client import Client, connect
from kvql.files.definitions import comparison, renaming
from kvql.files.definitions.model import Definition
from kvql.files.host import namespaces
from kvql.language.names import listed, sql_table
from kvql.language.namespace_options import SECRET
from kvql.values.differences import HIDDEN
from kvql.values.texts import quote
from kvql_shell import config, foreign_options
from kvql_shell.arguments import Arguments
from kvql_shell.command_line import CommandLine
from kvql_shell.display.output import Output
from kvql_shell.exits import Misuse
from kvql_shell.render import Row
from kvql_shell.scripts import undo
from kvql_shell.subcommands import copy_definition
from kvql_shell.subcommands.copying import Copy, Pass, has_pairs


def needs_one_commit(options: Arguments) -> bool:
    """Return whether all pairs and definitions must be committed together, or not at all."""
    return bool(one_commit_reason(options))


def one_commit_reason(options: Arguments) -> str:
    """Return the part of the command line that asks for one commit, or an empty string."""
    reasons = {
        "--if-revision": options.if_revision is not None,
        "--strict": options.strict,
        "--prefix": options.prefix,
        "a merge of files": options.overlays,
    }
    return next((reason for reason, applies in reasons.items() if applies), "")


class NamespaceCopy:
    """The copy of one namespace. All of them share two connections."""

    def __init__(
        self, source: Client, target: Client, names: tuple[str, str], options: Arguments, of_file: Definition | None
    ) -> None:
        """``of_file`` stands for the definition of the source, if that is a file."""
        self._source, self._target, self._names, self._options = source, target, names, options
        self._use()
        self.target_name = names[1]
        self.label = f" {names[0]}" if options.all else ""
        stem, ending = os.path.splitext(options.rejected)
        self.rejected = f"{stem}.{names[0]}{ending}" if options.all else options.rejected
        self._definition = renaming.renamed(of_file or copy_definition.of(source), names[1])
        self._is_file = of_file is not None
        self._has_definition = source.foreign is None and not self._is_file
        self._kind, self.noun = ("table", "row") if self._definition.columns else ("namespace", "pair")
        self.sequences = set(self._definition.sequences)
        self.owned_sequences = set(self._definition.owned_sequences)
        self.parents = self._definition.parents - {names[1]}
        exists = target.foreign is not None or not names[1] or names[1] in namespaces(target)
        self._is_new = not exists
        self._had_pairs = exists and has_pairs(target)
        self._is_target_secret = exists and SECRET in copy_definition.described(target).options
        if options.prefix and self._had_pairs:  # an index or a constraint would affect the other keys, too
            self._has_definition = False
        self._copy: Copy | None = None
        self._since = 0
        self.previewed = Pass(0, 0, 0, 0, Counter())
        self.reordered = 0
        """The pairs of a dry run that would be written, although they have no row."""

    def _use(self) -> None:
        self._source.namespace, self._target.namespace = self._names

    def check(self, hint: str) -> None:
        """Refuse a target that has pairs, unless they may be replaced. ``hint`` says where the source has pairs."""
        self._use()
        if SECRET in self._definition.options and not (self._is_new or self._is_target_secret):
            self._refuse_plain_target()
        source, target = self._names
        prefix = self._options.prefix
        what = "the file" if self._is_file else f"source {self._kind} {source}"
        if prefix and not (self._options.allow_empty or has_pairs(self._source, prefix)):
            raise Misuse(
                f"{what} has no keys that start with {quote(prefix)}, so nothing was changed\n"
                "to delete the target's keys with this prefix, add --allow-empty"
            )
        if not self._had_pairs or (prefix and not has_pairs(self._target, prefix)):
            return
        if not self._options.replace:
            state = f"already has keys that start with {quote(prefix)}" if prefix else "is not empty"
            message = (
                f"{self._kind} {target} {state}; use --replace to overwrite {'them' if prefix else 'it'} "
                f"and delete any {self.noun}s that are not in the source"
            )
            if self._is_file and not (prefix or self._options.overlays or self._definition.columns):
                message += "\n" + foreign_options.merging(self._options.source, CommandLine(self._options.target))
            raise Misuse(message)
        if not (self._options.allow_empty or has_pairs(self._source)):
            raise Misuse(
                f"{what} is empty, so nothing was changed{hint}\n"
                f"to delete all {self.noun}s of {self._kind} {target} in the target, add --allow-empty"
            )
        self._copy_to(self._target, None).check_deletions()

    def _refuse_plain_target(self) -> None:
        source, target = self._names
        message = f"source {self._kind} {source} is secret, but the target is not, so nothing was changed"
        if self._target.foreign is None:
            message += f"\nto make the target secret, run: ALTER NAMESPACE {sql_table(target)} SET (secret = TRUE)"
        raise Misuse(message)

    def create(self) -> None:
        """Create the namespace in the target. A strict copy does this in each attempt of its transaction."""
        self._use()
        if self._copy is None or needs_one_commit(self._options):
            widens = self._source.foreign is None
            copy_definition.create(self._target, self._definition, widens=widens, has_pairs=self._had_pairs)
            self._since = undo.revision_now(self._target)
            self._copy = self._copy_to(self._target, self.rejected)

    def _copy_to(self, target: Client, rejected: str | None) -> Copy:
        options = self._options
        return Copy(
            self._source,
            target,
            rejected,
            allow_empty=options.allow_empty,
            is_file=self._is_file,
            prefix=options.prefix,
        )

    def run(self, *, spares: bool, postpones: bool) -> Pass:
        assert self._copy is not None, "create comes first"
        self._use()
        one = self._copy.run(spares=spares, postpones=postpones)
        if one.rejected and one.deleted:  # the deleted pairs may have held the room, or the values of a unique index
            return self.run(spares=spares, postpones=postpones).after(one)
        return one

    def count_changes(self) -> int:
        self._use()
        return self._copy_to(self._target, None).count_changes()

    def preview(self, *, tries: bool = True) -> Iterator[Row]:
        """Yield the rows of SHOW DIFF from the target to the source, and then set ``previewed``."""
        self._use()
        written = 0
        deleted = 0
        with ExitStack() as opened:
            target = self._target
            if self._is_new:
                target = opened.enter_context(connect(config.MEMORY))
                target.run(ast.CreateNamespace(ast.Name(target.namespace)))
            copy = self._copy_to(target, None)
            for key, pair, found in copy.preview(opened.enter_context(copy.planned()), tries=tries):
                rows = [one.row(self._names[1], key) for one in found]
                is_collection = pair is not None and bool(pair.collection)
                yield from self._displayed(rows, is_collection=is_collection)
                if pair is None:
                    deleted += 1
                elif rows or pair.original is not None:
                    written += 1
                else:
                    self.reordered += 1
        self.previewed = copy.outcome(written, deleted)

    def _displayed(self, rows: list[Row], *, is_collection: bool) -> Iterator[Row]:
        """Hide the values in the rows of a pair if either side is secret. The members of a set are in the paths."""
        if not (self._is_target_secret or SECRET in self._definition.options):
            yield from rows
            return
        for change, namespace, key, path, *values in rows:
            if path == "key.expires_at":
                yield change, namespace, key, path, *values
            else:
                yield (
                    change,
                    namespace,
                    key,
                    None if is_collection else path,
                    *[None if one is None else HIDDEN for one in values],
                )

    def reviewed(self) -> object:
        """Return everything that a review of this copy relies on. Call this after ``preview``."""
        self._use()
        wanted = self._definition.description if self._has_definition else None
        if wanted is not None:
            wanted = replace(
                wanted, options={} if self._had_pairs else wanted.options, has_collections=False, readers=()
            )
        found = (
            None
            if self._is_new
            else replace(copy_definition.described(self._target), has_collections=False, readers=())
        )
        return self.target_name, self._options.prefix, self.previewed.differences_digest, wanted, found

    def preview_definition(self, output: Output) -> bool:
        """Name the parts of the definition that the target lacks, and return whether it has all."""
        self._use()
        name = self._names[1]
        if self._is_new:
            output.info(f"NOTICE: {self._kind} {name} would be created")
            return False
        options = []
        if self._has_definition and self._target.foreign is None:
            options = comparison.other_options(self._definition, copy_definition.of(self._target))
        if options and self._had_pairs:
            output.info(f"NOTICE: {self._kind} {name} has data, so it would not get the source's {listed(options)}")
            options = []
        if options:
            output.warning(f"{self._kind} {name} differs between the source and the target: {listed(options)}")
        return self.compare_definitions(output) and not options

    def complete(self, output: Output) -> None:
        """Give the target the rest of the definition."""
        self._use()
        if self._has_definition:
            copy_definition.complete(
                self._target, self._definition, output, is_new=self._is_new, had_pairs=self._had_pairs
            )

    def undoing(self, changes: int) -> str | None:
        """Return the statement that brings the replaced pairs back."""
        return undo.of_commits(self._target, self._names[1], self._since, changes) if self._had_pairs else None

    def finish(self, output: Output) -> None:
        """Give the target its foreign keys and comments."""
        self._use()
        if self._has_definition:
            copy_definition.finish(self._target, self._definition, output)

    def compare_definitions(self, output: Output) -> bool:
        """Return whether the target has an equal of each field, constraint and index. Name all differences."""
        self._use()
        if not self._has_definition or self._target.foreign is not None:
            return True
        name = self._target.namespace
        wanted = self._definition
        found = copy_definition.of(self._target)
        differences = comparison.compare(wanted, found)
        serious = differences.serious
        if not self._options.all:  # the other tables are not a part of this copy
            parents = {wanted.constraint_title(key): one.node.parent for key, one in wanted.constraints.items()}
            serious = [part for part in serious if parents.get(part) in (None, ast.Name(name))]
        kind = "table" if found.columns else "namespace"
        if serious:
            output.warning(f"{kind} {name} differs between the source and the target: {listed(serious)}")
        copy_definition.report_minor(differences, f"{kind} {name}", output)
        return not serious or bool(wanted.columns and not found.columns)  # documents can take the rows of any table
