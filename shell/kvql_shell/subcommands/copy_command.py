"""The command ``kvql copy``: choose the namespaces, refuse a source that is probably the wrong one, and report.

Every refusal comes before the first write. The module ``copying`` copies the pairs.
"""

from __future__ import annotations

import os
import signal
import sys
from collections import Counter, deque
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from functools import partial
from graphlib import CycleError, TopologicalSorter
from itertools import chain
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Final

from kvql_server.engines import opening

from kvql import ast, errors
from kvql.client import Client, connect
from kvql.errors import Error
from kvql.files import schemas
from kvql.files.definitions.model import Definition
from kvql.files.description import Description, views_of
from kvql.files.host import namespaces, with_pairs
from kvql.language.names import counted, listed
from kvql.result import Result, ResultColumn
from kvql.support.redaction import redact
from kvql.transport.target import Target, has_other_files
from kvql.values import differences, to_micros
from kvql_shell import config, exits
from kvql_shell.arguments import Arguments
from kvql_shell.display.output import Output
from kvql_shell.exits import Misuse
from kvql_shell.guesses import is_data_name
from kvql_shell.render import Format
from kvql_shell.scripts import undo
from kvql_shell.session import Access, Session
from kvql_shell.subcommands import copy_definition, copy_guard, copy_views
from kvql_shell.subcommands.copy_namespace import NamespaceCopy, needs_one_commit, one_commit_reason
from kvql_shell.subcommands.copy_transactions import NoSingleCommit, in_one_commit, recoverable, row_limit, snapshot_of
from kvql_shell.subcommands.copying import Pass, has_pairs

_PAUSE_S: Final = 1.0


def check_options(options: Arguments) -> None:
    for source in (options.source, *options.overlays):
        if options.overlays and not os.path.isfile(os.path.expanduser(source)):
            raise Misuse(
                f"{redact(source)} is not a file; only settings files can be merged, and the target comes last"
            )
    source = options.source
    is_path = not source.startswith(("@", "kvql+")) and "://" not in source
    if is_path and is_data_name(source) and not os.path.exists(os.path.expanduser(source)):
        raise errors.error(errors.CANNOT_CONNECT, f"there is no file or store named {source}")
    _refuse_file_target(options)
    if options.exit_code and not options.dry_run:
        raise Misuse("--exit-code requires --dry-run")
    if options.follow and (options.dry_run or options.strict):
        raise Misuse("--follow makes many commits, so it cannot be combined with --dry-run or --strict")
    if options.follow and options.if_revision is not None:
        raise Misuse("--follow makes many commits, so it cannot be combined with --if-revision")
    if options.prefix and (options.all or options.follow):
        raise Misuse(
            "--prefix copies part of one namespace in one commit, so it cannot be combined with --all or --follow"
        )
    if options.form in (Format.KVQL, Format.RAW):
        raise Misuse(f"the {options.form} format cannot show differences")


def _refuse_file_target(options: Arguments) -> None:
    """Refuse a target such as ``prod.json``, unless it is an existing folder. The user expects a file, not a store."""
    from kvql_shell import foreign_commands
    from kvql_shell.command_line import CommandLine

    target = options.target or ""
    is_path = not target.startswith(("@", "kvql+")) and "://" not in target and not target.endswith(("/", os.sep))
    is_file = target == "-" or foreign_commands.is_file_name(target)
    if is_path and is_file and not os.path.isdir(os.path.expanduser(target)):
        path, form = ("/dev/stdout", "json") if target == "-" else (target, "")
        line = CommandLine(options.source)
        command = foreign_commands.export(line, path, options.prefix, form)
        if foreign_commands.is_file_name(options.source or ""):  # a file has no other namespaces
            raise Misuse(f"kvql copy writes to stores, not to files; to write {path}, use {command}")
        whole = f"all namespaces go to a folder with kvql copy --all --create {line.shown_target} ./backup"
        single = f"to write only {line.namespace} to {path}, use {command}"
        raise Misuse(f"kvql copy writes to stores, not to files; {whole}; {single}")


def run(named: config.Target, access: Access, options: Arguments, settings: config.Config, output: Output) -> int:
    """Copy from the source ``named``, and return the exit code. A refused source creates no store."""
    is_file = named.parsed.kind == "folder" and os.path.isfile(os.path.expanduser(named.parsed.place))
    if is_file and (options.all or options.follow):
        raise Misuse("--all and --follow cannot be used when the source is a file")
    with ExitStack() as opened:
        target = None
        if is_file:
            from kvql_shell.subcommands import copy_file

            if not access.target.is_new:
                target = _open_target(access, options, output, opened)
            source = opened.enter_context(connect(config.MEMORY))
            copy_file.load(os.path.expanduser(named.parsed.place), source, target, output)
            for overlay in options.overlays:
                copy_file.merge(os.path.expanduser(overlay), source, output)
            if options.strict and output.doubt is not None:
                output.warning("nothing was changed, because --strict treats warnings about the file as errors")
                return exits.FAILED
            command = Command(source, named.parsed, options, output, copy_file.definition(source))
        else:
            source = opened.enter_context(closing(_open_source(named, access, options, settings)))
            source.exports = True  # include the pairs that only a jump of the clock hides
            command = Command(source, named.parsed, options, output)
            if access.target.parsed.kind == "folder" and source.foreign is None and not options.dry_run:
                # a new store would trust a wrong clock, and erase the hidden pairs as soon as they are written
                opening.inherit_time(os.path.expanduser(access.target.parsed.place), _erasure_time(source))
        return command.run(target or _open_target(access, options, output, opened))


def _erasure_time(source: Client) -> int:
    """Return the time by which the source erases pairs. That is ``now()`` in the transaction of an export."""
    source.run(ast.Begin(read_only=True))
    [(now,)] = source.run("SELECT now()").rows
    source.run(ast.Rollback())
    return to_micros(now)


def _open_target(access: Access, options: Arguments, output: Output, opened: ExitStack) -> Client:
    parsed = access.target.parsed
    if access.target.is_new and (revision := copy_guard.revision_in(options.if_revision or "0")):
        message = f"there is no store in {parsed.place}, so it has no revision {revision}"
        raise errors.error(errors.NOT_READY, message, hint="check the target, and review the copy with --dry-run")
    if access.target.is_new and options.dry_run:
        output.info(f"NOTICE: there is no store in {parsed.place} yet")
        empty = opened.enter_context(connect(config.MEMORY))
        empty.namespace = parsed.namespace or empty.namespace
        return empty
    if access.target.is_new and has_other_files(parsed.place):
        output.info(f"NOTICE: creating a new store alongside the existing files in {parsed.place}")
    target = opened.enter_context(closing(Session(access))).client
    target.exports = True  # after a jump of the clock, the store would otherwise drop pairs that may not have expired
    return target


def _shared_password(source: Target, access: Access) -> str | None:
    """Return the target's password if the source logs in to the same server as the same user."""
    target = access.target.parsed
    is_same_server = source.remote and target.remote and source.addresses <= target.addresses
    if is_same_server and source.user == (access.user or target.user) and source.password is None:
        return access.password or target.password
    return None


def _open_source(named: config.Target, target: Access, options: Arguments, settings: config.Config) -> Client:
    """Connect to a source that exists. The target's password is never sent to another server or for another user."""
    parsed = named.parsed
    if parsed.kind == "memory":
        raise Misuse(f"{config.MEMORY} is a new store, so there is nothing to copy from it")
    named.check_exists()
    # a Redis has other users than KVQL, so the password for KVQL's servers is not sent to it
    defaults = (os.environ, settings) if parsed.remote and parsed.password is None else ({}, config.Config())
    password = config.password(options.source_password_file, _shared_password(parsed, target), *defaults)
    access = Access(named, password=password, ca=os.environ.get("KVQL_CA") or settings.ca, side="source")
    try:
        return access.connect()
    except Error as e:
        if not parsed.remote or e.sqlstate != errors.CANNOT_CONNECT or not (options.ca or options.plain_text):
            raise
    # these options come second, because they may be meant for the target alone
    return replace(access, ca=options.ca or access.ca, plain_text=options.plain_text).connect()


Passes = dict[NamespaceCopy, Pass]


class Command:
    """One run of ``kvql copy``."""

    def __init__(
        self, source: Client, address: Target, options: Arguments, output: Output, of_file: Definition | None = None
    ) -> None:
        """Look at the source. Do this before the target is opened, which may create a store."""
        self._source, self._options, self._output = source, options, output
        self._of_file = of_file
        self._is_atomic = options.replace
        """Whether a pass is tried as one commit."""
        self._copies: dict[str, NamespaceCopy] = {}
        self._changes = Counter[NamespaceCopy]()
        is_known = source.foreign is not None and not options.all and has_pairs(source)
        counts, name = {} if is_known else namespaces(source), source.namespace
        self._others = "" if options.all else with_pairs(counts, but=[name])
        self._left_out = [] if options.all or source.foreign is not None else [one for one in counts if one != name]
        self._hint = f"\nthese source namespaces contain data: {self._others}" if self._others else ""
        if options.all:
            if not (counts or options.allow_empty or options.follow):
                raise Misuse("the source has no namespaces that you have permission to read")
        elif address.namespace is None and self._others and not counts.get(name) and not options.allow_empty:
            one = "kvql+file:FOLDER?ns=NAME" if address.kind == "folder" else "/NAME at the end of the URL"
            what = f"source namespace {name} is empty" if name else "the source does not specify a namespace"
            raise Misuse(f"{what}, so nothing was copied{self._hint}\nadd --all, or choose one with {one}")
        elif not has_pairs(source) and not (options.replace or options.allow_empty or options.follow):
            output.warning(f"source namespace {name} is empty{self._hint}")

    def run(self, target: Client) -> int:
        """Copy all pairs, compare both sides, and return the exit code."""
        if self._options.all and target.foreign is not None:
            raise Misuse("--all is not supported when the target is Redis; copy each namespace separately")
        if self._options.if_revision is not None and target.foreign is not None:
            raise Misuse("--if-revision is not supported when the target is Redis, which has no revisions")
        if needs_one_commit(self._options) and target.foreign is not None:
            reason = one_commit_reason(self._options)
            raise Misuse(f"{reason} is not supported when the target is Redis, which cannot roll back")
        # read the revision first, so that a change during the dry run counts as a later one
        revision = undo.revision_now(target) if self._options.dry_run and target.foreign is None else None
        self._add(target)
        if self._left_out and not self._options.prefix:
            names = ", ".join(self._left_out)
            self._output.warning(
                f"copying only {self._source.namespace} and skipping {names}; use --all to copy everything"
            )
        if self._options.dry_run:
            with snapshot_of(self._source):
                return self._preview(target, revision)
        if needs_one_commit(self._options):
            return self._copy_strictly(target)
        if self._is_atomic and target.foreign is not None:
            self._use_pages("the target is a Redis server")
        if self._options.follow:
            self._follow(target)
            return self._copy_and_verify(target)  # without a snapshot, to notice writers that haven't stopped
        with snapshot_of(self._source):
            return self._copy_and_verify(target)

    def _copy_and_verify(self, target: Client) -> int:
        for copy, one in self._pass(target).items():
            self._report("copied", copy, one)
        has_views = self._complete(target)
        self._tell_undo()
        verdicts = [
            self._verify(copy, last, has_definition=copy.compare_definitions(self._output))
            for copy, last in self._pass(target).items()
        ]
        return exits.FINE if has_views and all(verdicts) else exits.FAILED

    def _preview(self, target: Client, revision: int | None) -> int:
        self._check_unchanged(target)
        output = self._output
        copies = [self._copies[name] for name in sorted(self._copies)]
        rows = chain.from_iterable(copy.preview() for copy in copies)
        output.result(None, Result(tuple(map(ResultColumn, differences.COLUMNS)), rows))
        is_equal = True
        for copy in copies:
            one = copy.previewed
            is_equal &= copy.preview_definition(output) and _is_clean(one)
            if copy.reordered:
                rewritten = counted(copy.reordered, copy.noun)
                output.info(f"NOTICE: {rewritten} would be rewritten, although the content is equivalent")
            if one.rejected:
                output.warning(f"{counted(one.rejected, copy.noun)} would be rejected, such as {one.reason}")
            counts = f"{one.pairs:,} {copy.noun}s compared, {one.written:,} to write, {one.deleted:,} to delete"
            output.info(f"dry run{copy.label}: {counts}")
        if self._options.all and self._source.foreign is None and (views := copy_views.different(self._source, target)):
            output.warning(f"these views are missing or different in the target: {listed(views)}")
            is_equal = False
        if revision is not None:
            guard = self._guard(revision)
            output.info(f"the target is at revision {revision}; to guard against later changes: --if-revision {guard}")
        if any(copy.previewed.rejected for copy in copies):
            return exits.FAILED
        return exits.DIFFERENT if self._options.exit_code and not is_equal else exits.FINE

    def _copy_strictly(self, target: Client) -> int:
        is_guarded = self._options.if_revision is not None
        option = one_commit_reason(self._options)
        try:
            work = partial(self._verified_copy, target)
            passes = in_one_commit(self._source, target, work, bool, is_guarded=is_guarded)
        except NoSingleCommit as e:
            if e.error.sqlstate not in (errors.OUTCOME_UNKNOWN, errors.CONNECTION_LOST):
                self._output.warning(f"nothing was changed, because {option} requires the copy to fit in one commit")
            raise e.error from None
        if not passes:
            self._output.warning(f"nothing was changed, because {option} copies everything or nothing")
            return exits.FAILED
        first, last = passes
        for copy, one in self._counted(first).items():
            self._report("copied", copy, one)
        self._tell_undo()
        for copy, one in last.items():
            self._verify(copy, one, has_definition=True)
        return exits.FINE

    def _verified_copy(self, target: Client) -> tuple[Passes, Passes] | None:
        """Copy pairs and definitions in the open transaction. Return the two passes if both sides are equal then."""
        warning = self._output.warning
        self._check_unchanged(target)
        self._create()
        first = self._write()
        for copy, one in first.items():
            if copy.previewed.redis_digest not in (b"", one.redis_digest):
                raise copy_guard.changed_since_review()
            if one.rejected:
                warning(f"{_were(one.rejected, copy.noun)} rejected, such as {one.reason}; see {copy.rejected}")
                return None
        has_views = self._complete(target)
        last = self._write()
        if not all(map(_is_clean, last.values())):
            warning("the target would still differ from the source, for example because its columns convert values")
            return None
        verdicts = [copy.compare_definitions(self._output) for copy in last]
        return (first, last) if has_views and all(verdicts) else None

    def _check_unchanged(self, target: Client) -> None:
        """With --if-revision, raise an error unless the copy would make the changes that were reviewed."""
        guard = self._options.if_revision
        if guard is None:
            return
        revision = copy_guard.revision_in(guard)
        if not copy_guard.has_digest(guard):
            self._check_target(target, revision)
            return
        try:
            with recoverable(target):
                self._check_target(target, revision)
        except Error as e:
            if e.sqlstate != errors.COMPACTED or not self._matches(guard):  # the digest needs no history
                raise
            return
        if not self._matches(guard):
            raise copy_guard.changed_since_review()

    def _matches(self, guard: str) -> bool:
        for copy in self._copies.values():
            deque(copy.preview(tries=False), maxlen=0)
        return self._guard(copy_guard.revision_in(guard)) == guard

    def _guard(self, revision: int) -> str:
        """Return the value for --if-revision. Call this after the previews."""
        reviewed = [self._copies[name].reviewed() for name in sorted(self._copies)]
        if self._options.all and self._source.foreign is None:
            views = sorted(views_of(self._source, copy_views.KINDS))
            reviewed += [(name, Description.of_namespace(self._source, ast.Name(name))) for name in views]
        return copy_guard.guard_of(reviewed, revision)

    def _check_target(self, target: Client, revision: int) -> None:
        has_views = self._options.all and self._source.foreign is None
        views = views_of(self._source, copy_views.KINDS) if has_views else []
        names = [copy.target_name for copy in self._copies.values()]
        materialized = set(views).difference(views_of(self._source)) if views else set()
        copy_guard.check_unchanged(target, revision, names, views, materialized, self._options.prefix)

    def _pass(self, target: Client) -> Passes:
        """Make the pairs of all namespaces equal; with --replace, in one commit if possible."""
        self._create()
        if self._is_atomic:
            try:
                return self._counted(in_one_commit(self._source, target, partial(self._release, target), _has_changes))
            except NoSingleCommit as e:
                self._check_row_limit(target)
                self._use_pages(e.error.message)
        return self._counted(self._write(spares=self._of_file is not None))

    def _check_row_limit(self, target: Client) -> None:
        """Refuse to split a copy that exceeds ``max_changed_rows``, which the server only checks at COMMIT."""
        limit = row_limit(target)
        if limit is None:
            return
        count = sum(copy.count_changes() for copy in self._copies.values())
        if count > limit:
            raise errors.error(
                errors.LIMIT,
                f"the copy would change {counted(count, 'row')}, but your account is limited to {limit:,}",
                hint="copy fewer rows, or ask an administrator to raise the limit",
            ).about(reason=errors.Reason.ROW_LIMIT)

    def _create(self) -> None:
        """Create the namespaces. The owner of a sequence comes before the other tables that use it."""
        copies = list(self._copies.values())
        owners = {name: copy for copy in copies for name in copy.owned_sequences}
        needed = {
            copy: [owners[name] for name in sorted(copy.sequences - copy.owned_sequences) if name in owners]
            for copy in copies
        }
        if any(needed.values()):
            with suppress(CycleError):  # the comparison then names the sequences that got other names
                copies = list(TopologicalSorter(needed).static_order())
        for copy in copies:
            copy.create()

    def _release(self, target: Client) -> Passes:
        """Make a pass in the open transaction."""
        passes = self._write()
        if self._of_file is not None and any(one.rejected and one.deleted for one in passes.values()):
            # the rejected pair may be the successor of a deleted one
            target.run(ast.Rollback())
            target.run(ast.Begin())
            return self._write(spares=True)
        return passes

    def _write(self, *, spares: bool = False) -> Passes:
        passes = {copy: copy.run(spares=spares, postpones=self._options.all) for copy in self._copies.values()}
        for copy in reversed(passes):  # a parent gets its new rows before its children, and loses the old ones after
            if passes[copy].is_unfinished:
                passes[copy] = copy.run(spares=spares, postpones=False).after(passes[copy])
        return passes

    def _use_pages(self, reason: str) -> None:
        self._is_atomic = False
        self._output.info(f"NOTICE: copying in several commits, so readers may see a partial copy: {reason}")

    def _counted(self, passes: Passes) -> Passes:
        self._changes.update({copy: one.written + one.deleted for copy, one in passes.items()})
        return passes

    def _tell_undo(self) -> None:
        statements = [copy.undoing(count) for copy, count in self._changes.items()]
        for statement in dict.fromkeys(filter(None, statements)):
            self._output.info(f"to undo it in the target: {statement}")

    def _complete(self, target: Client) -> bool:
        """Copy the definitions that come after the pairs. Return whether the target has all views."""
        for copy in self._copies.values():
            copy.complete(self._output)
        for copy in self._copies.values():
            copy.finish(self._output)
        if not self._options.all or self._source.foreign is not None:
            return True
        schemas.create(target, *schemas.of_store(self._source))
        has_views = copy_views.copy(self._source, target, self._output, replaces=self._options.replace)
        carried = {name for copy in self._copies.values() for name in copy.sequences}
        copy_definition.report_sequences(self._source, target, self._output, carried)
        return has_views

    def _add(self, target: Client) -> None:
        """Add the namespaces to copy that are not known yet."""
        source = self._source
        computed = views_of(source, [copy_views.MATERIALIZED]) if self._options.all else []
        for name in namespaces(source) if self._options.all else [source.namespace]:
            if name not in self._copies and name not in computed:
                names = (name, name if self._options.all else target.namespace)
                self._copies[name] = copy = NamespaceCopy(source, target, names, self._options, self._of_file)
                copy.check(self._hint)
        with suppress(CycleError):  # the target may have the foreign keys already, and then needs the parents first
            order = TopologicalSorter({name: one.parents for name, one in self._copies.items()}).static_order()
            self._copies = {name: self._copies[name] for name in order if name in self._copies}

    def _follow(self, target: Client) -> None:
        with _stops() as stops:
            for copy, one in self._pass(target).items():
                self._report("copied", copy, one)
            self._output.info("once all writes to the source have stopped, press Enter or send SIGTERM to finish")
            while not _has_come(stops):
                self._add(target)
                for copy, one in self._pass(target).items():
                    if one.written or one.deleted:
                        self._report("copied", copy, one)
        self._add(target)

    def _verify(self, copy: NamespaceCopy, last: Pass, *, has_definition: bool) -> bool:
        warning = self._output.warning
        is_equal = has_definition and _is_clean(last)
        self._report("verified" if is_equal else "checked", copy, last)
        for change, count in last.converted.items():
            warning(f"{_were(count, copy.noun)} converted: {change}")
        if last.rejected:
            were = _were(last.rejected, copy.noun)
            warning(f"{were} not copied; see {copy.rejected} for the keys and reasons")
        if last.rejected and self._of_file is not None:
            warning("nothing was deleted, because the file was not copied completely")
        if last.written or last.deleted:
            warning("the source changed during the copy; stop the applications that write to it, or use --follow")
        if last.is_kept:
            warning(
                f"the source is now empty, but the target's {copy.noun}s were kept; use --allow-empty to delete them"
            )
        return is_equal

    def _report(self, word: str, copy: NamespaceCopy, one: Pass) -> None:
        counts = f"{one.pairs:,} {copy.noun}s compared, {one.written:,} written, {one.deleted:,} deleted"
        self._output.info(f"{word}{copy.label}: {counts}")
        for action, keys in (("overwritten", one.overwritten_keys), ("deleted", one.deleted_keys)):
            if keys.total and self._options.replace:
                self._output.info(f"{action}{copy.label}: {keys.listed()}")


def _is_clean(one: Pass) -> bool:
    return not (one.rejected or one.written or one.deleted or one.is_kept)


def _has_changes(passes: Passes) -> bool:
    return any(one.written or one.deleted for one in passes.values())


def _were(count: int, noun: str) -> str:
    return f"1 {noun} was" if count == 1 else f"{count:,} {noun}s were"


@contextmanager
def _stops() -> Iterator[SimpleQueue[None]]:
    """Return a queue that gets an item for Enter and for SIGTERM. The end of the input is not a request to stop: under
    systemd or nohup, it is empty from the start."""
    stops = SimpleQueue[None]()

    def read() -> None:
        with suppress(OSError):
            if os.read(0, 1 << 10):
                stops.put(None)

    if sys.stdin is not None:  # otherwise the descriptor 0 belongs to another file
        Thread(target=read, daemon=True).start()  # on Windows, select() accepts only sockets
    before = signal.signal(signal.SIGTERM, lambda *_: stops.put(None))
    try:
        yield stops
    finally:
        signal.signal(signal.SIGTERM, before)


def _has_come(stops: SimpleQueue[None]) -> bool:
    try:
        stops.get(timeout=_PAUSE_S)
    except Empty:
        return False
    return True
