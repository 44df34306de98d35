"""Run the phases of an undo for one part of its commits, and repeat them until nothing more is withdrawn."""

from __future__ import annotations

from collections.abc import Hashable, Sequence

from kvql.result import Notice
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.model import commit_statement_format
from kvql_server.statements.admin.tables.schema import Schema
from kvql_server.statements.undoing.catalog import definitions, sequences
from kvql_server.statements.undoing.catalog.catalogs import Id, open_table
from kvql_server.statements.undoing.catalog.installing import Installation
from kvql_server.statements.undoing.catalog.schemas import SchemaUndo
from kvql_server.statements.undoing.catalog.validating import Validation
from kvql_server.statements.undoing.driver import advice, rights
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import Again, Conflict, Refused, Report, Withdrawn
from kvql_server.statements.undoing.findings import Group
from kvql_server.statements.undoing.side_effects import moves, rows_left_inconsistent, together
from kvql_server.statements.undoing.side_effects.constraint_conflicts import Dependencies
from kvql_server.statements.undoing.values.namespace_undo import PairUndo, Undos
from kvql_server.statements.undoing.values.renames import Renames
from kvql_server.statements.undoing.values.schema_epochs import Epochs
from kvql_server.transaction.write_set import Mark


class PartUndo:
    """Call ``prepare``, and then ``run`` before the transaction writes anything else."""

    _schemas: SchemaUndo
    copies: moves.Copies

    def __init__(self, schema: Schema, commits: Commits) -> None:
        self._schema = schema
        self._transaction = schema.transaction
        self._call = schema.call
        self.commits = commits
        self._epochs = Epochs(commits)
        self._changed: list[Id] = []
        self._defines = False
        self.tables: dict[Id, str] = {}
        """The tables that the part has written, with their names."""
        self.has_installed = False

    async def prepare(self) -> list[rights.Need]:
        """Find what the commits changed, and check the history and the user's rights."""
        commits = self.commits
        await commits.read()
        self._schemas = SchemaUndo(self._schema, commits)
        self._schemas.check_rights()
        self._changed = definitions.changed_by(commits)
        has_sequences = any(map(sequences.is_changed, sequences.matched(commits.catalogs).values()))
        self._defines = bool(self._changed) or has_sequences
        if not (self._defines or commits.written or self._schemas.has_changes or commits.has_undo or commits.chosen):
            await commits.skip_erasure()
        return await rights.check(commits, self._changed)

    async def run(self, lost: Sequence[moves.Item]) -> Report:
        """``lost`` is the data that the newer parts have not brought back."""
        transaction = self._transaction
        withdrawn = Withdrawn()
        mark = transaction.writes.mark()
        guarded = transaction.guards.mark()
        ranges = set(transaction.guards.reads.ranges)
        try:
            while True:
                report = Report(self.commits, withdrawn)
                try:
                    await self._attempt(report, lost)
                except Refused:
                    raise await advice.refusal(self.commits, report) from None
                except Again:
                    await self.take_back(mark)
                    if transaction.reads_committed:  # others may go on writing what is skipped
                        transaction.guards.forget_since(guarded)
                        transaction.guards.reads.ranges.intersection_update(ranges)
                else:
                    self._finish(report)
                    return report
        finally:
            transaction.writes.forget()

    async def take_back(self, mark: Mark, *, has_older: bool = False) -> None:
        """Take back the writes since a mark. With ``has_older``, those of older parts are among them."""
        transaction = self._transaction
        for _ in transaction.writes.back_to(mark):
            await self._call.work.pause()
        if transaction.statement_writes is not None:
            transaction.statement_writes.clear()
        transaction.checks.forget()
        for name, record, _ in self.commits.catalogs.now.live.values() if self._defines or has_older else ():
            open_table(transaction, name, record)

    def _finish(self, report: Report) -> None:
        commits = self.commits
        before, after, now = commits.catalogs
        for id, table in before.live.items():
            stays_dropped = id in report.withdrawn and id in now.dropped and id not in after.live
            if stays_dropped and (count := self._call.engine.size(table.storage)[0]):
                report.left[f"the dropped {table.title}"] += count
                report.has_documents |= not table.record.fields
            if id in report.withdrawn and id in self._changed and id in after.live and id in now.live:
                report.add(Group.NOT_UNDONE, Notice(f"the definition of {now.live[id].title}"))
        report.hint = advice.beside(commits, report)
        report.add(Group.NOT_UNDONE, *commits.lost_changes)
        report.notices += commits.notices
        if commits.lacks_definitions:
            message = "only row changes are undone, because an older KVQL release did not record schema changes"
            report.notices.append(Notice(message))

    async def _attempt(self, report: Report, lost: Sequence[moves.Item]) -> None:
        schema, commits = self._schema, self.commits
        await self._schemas.begin(report)
        if report.skips:
            together.follow_withdrawn(commits.catalogs, self._changed, report)
        target = definitions.Target(commits, report)
        installation = Installation(schema, commits, target, report)
        installed = []
        if self._defines:
            await target.merge(self._changed)
            installed = await installation.run()
        await self._schemas.rename_labels({id: target.relations[id].name for id in installed})
        await installation.note_values(installed)
        self._skip_dropped(report)
        ids = [id for id in dict.fromkeys([*commits.written, *installed]) if id in target.relations]
        names = {id: target.relations[id].name for id in ids}
        undos = Undos(schema, commits, report, self._epochs)
        tables = [undo for name in names.values() if (undo := await undos.named(name))]
        renames = Renames(commits, report, undos, list(target.relations.values()))
        await renames.run(tables)
        report.followed = {storage for storage, undo in renames.tables.items() if undo.renamed}
        tables += [undo for undo in renames.tables.values() if undo not in tables]
        self.copies = moves.Copies(commits, report, tables, target.relations)
        await self._undo_rows(report, tables)
        validations = {id: Validation(schema, commits, report, id, name) for id, name in names.items()}
        for validation in validations.values():
            await validation.build()
        report.settle()
        for undo in tables:
            await Dependencies(commits, report, undos, undo, of_rewound=False).check()
        report.settle()
        for id in installed:
            await validations[id].check(target.undone_rules.get(id, set()))
        report.settle()
        if self.copies.removes:
            skipped = [*lost, *await self.copies.lost()] if report.skips else []
            await self.copies.keep([*skipped, *await self.copies.removed_by_others()])
            report.settle()
        for undo in tables:
            await Dependencies(commits, report, undos, undo, of_rewound=True).check()
        report.settle()
        await rows_left_inconsistent.report_all(commits, report, {undo.id: undo for undo in tables}, target.relations)
        report.outdated = rows_left_inconsistent.outdated_views(commits, target.relations)
        await self._schemas.finish(report, names.values())
        live = commits.catalogs.now.live
        others = {id: name for id, name in self._schemas.tables.items() if id not in live or id in target.relations}
        self._note_unreverted(report, target)
        self.tables = others | names
        self.has_installed = bool(installed)

    def _note_unreverted(self, report: Report, target: definitions.Target) -> None:
        """Note the definitions and whole tables that stay as they are. ``PairUndo`` notes single rows."""
        commits = self.commits
        _, after, now = commits.catalogs
        for id in commits.written:
            was_wanted = commits.is_mixed or id in after.live or id in report.withdrawn
            is_gone = id in now.dropped and id not in target.relations and not commits.dropped_by_undo(id)
            if id[0] in commits.staying or (was_wanted and is_gone):
                report.unreverted.add_commits(id[0], commits.sizes[id[0]])
        names = {one.namespace for one in report.skipped.first if one.key is None and not one.is_repaired}
        for id in self._changed:
            own = {table.name for catalog in commits.catalogs if (table := catalog.stored(id))}
            if id in report.withdrawn or own & names or any(_is_rule_of(id, one, report) for one in report.withdrawn):
                names |= own
            elif id in now.live and id not in target.relations:
                report.unreverted.dropped[id[0]] = self._definers_of(own)
        if names and not commits.is_mixed:
            report.unreverted.add_commits(SYSTEM_NAMESPACE, self._definers_of(names))

    def _definers_of(self, names: set[str]) -> set[int]:
        """Return the commits that may have changed the definitions with these names."""
        wanted = {*names, commit_statement_format.UNNAMED}
        found = set()
        for revision, lines in self.commits.definers.items():
            if any(not line.names or wanted.intersection(line.names) for line in commit_statement_format.parsed(lines)):
                found.add(revision)
        return found

    def _skip_dropped(self, report: Report) -> None:
        """Report the tables whose rows the commits have changed, and that others have dropped."""
        commits = self.commits
        _, after, now = commits.catalogs
        for id in [id for id in commits.written if commits.is_mixed or id in after.live]:
            if id in now.dropped and id not in report.withdrawn and not commits.dropped_by_undo(id):
                report.skip(Conflict(now.dropped[id].name, "it was dropped later"))

    async def _undo_rows(self, report: Report, tables: Sequence[PairUndo]) -> None:
        for undo in tables:
            await undo.run()
            await moves.skip_together(self.commits, report, undo)
        report.settle()


def _is_rule_of(id: Id, part: Hashable, report: Report) -> bool:
    """Return whether a withdrawn part is a constraint, index or option of a table, rather than one of its rows."""
    return isinstance(part, tuple) and part[0] == id and part[1] != report.withdrawn[part].key
