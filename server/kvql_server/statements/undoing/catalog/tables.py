"""Merge the record of one table or namespace: its columns, constraints, indexes and settings."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, TypeVar

from msgspec.structs import replace

from kvql_server.catalog.records import NEVER_RESTORED, PRIMARY_KEY, Field, Namespace
from kvql_server.statements.undoing.catalog.catalogs import Relation, Sides
from kvql_server.statements.undoing.catalog.names import Lack, Rule, Translation
from kvql_server.statements.undoing.driver.report import Conflict, Report

T = TypeVar("T")
PROPERTIES: Final = {
    "the type": ("type", "arguments"),
    "the collation": ("collation",),
    "NOT NULL": ("not_null",),
    "the default": ("default", "sequence", "identity", "generated", "postgres", "edition"),
    "the comment": ("comment",),
}
"""The properties of a column that are merged separately, each with its attributes of ``Field``."""


def property_of(field: Field, title: str) -> dict[str, Any]:
    return {name: getattr(field, name) for name in PROPERTIES[title]}


def in_order(sides: Iterable[Iterable[T]]) -> list[T]:
    """Return the items of three lists. If the commits have changed the list, its earlier order comes back."""
    before, after, now = map(list, sides)
    return list(dict.fromkeys([*now, *before] if before == after else [*before, *now, *after]))


def column_names(table: Sides[Relation], report: Report) -> dict[int, str]:
    """Decide which columns the target has, and return their names by their numbers."""
    before, after, now = [{field.number: field.name for field in side.record.fields} for side in table]
    names: dict[int, str] = {}
    for number in sorted({*before, *after, *now}):
        what = f"column {after.get(number) or before.get(number)}"
        if number in before and number in after and number not in now:
            continue  # a later commit has dropped it, and that stays
        if name := report.merged(before.get(number), after.get(number), now.get(number), table.now.name, what):
            alike = [other for other, taken in names.items() if taken.lower() == name.lower()]
            # names that differ only in case may stay if the table has had both
            if not all(_have_coexisted({number: name, other: names[other]}, (before, after, now)) for other in alike):
                report.withdraw(table.now.id, Conflict(table.now.name, f"a later column has the name {name}"))
            names[number] = name
    if now and not names:
        report.withdraw(table.now.id, Conflict(table.now.name, "no column would be left"))
    return names


def _have_coexisted(columns: dict[int, str], sides: Iterable[dict[int, str]]) -> bool:
    return any(columns.items() <= side.items() for side in sides)


class TableMerge:
    """Merges three records whose parts have the names of the target. Conflicts of others name it by ``title``."""

    def __init__(self, table: Sides[Relation], parts: Sides[Translation], title: str, report: Report) -> None:
        self._records = Sides(*[side.record for side in table])
        self._id = table.now.id
        self._name = table.now.name
        self._parts = parts
        self._title = title
        self._report = report
        self.is_restored = False
        """Whether the whole table comes back, so that none of its parts is a later one."""
        self.recreated_indexes: set[str] = set()
        """The indexes that stay, because someone else has dropped them and created them again."""
        self.undone_rules: set[str] = set()
        """The titles of the rules that differ from the present ones in more than the names that they use."""

    def record(self, numbers: Iterable[int]) -> Namespace:
        """Return the target, with the columns that have these numbers. Its indexes have no ids."""
        before, after, now = self._records
        rules = self._rules()
        constraints = tuple([rule.constraint for rule in rules if rule.constraint])
        indexes = {rule.entries.name: rule.entries for rule in rules if rule.entries}
        order = in_order([index.name for index in record.indexes] for record in self._records)
        keys = [one for one in constraints if one.kind == PRIMARY_KEY]
        if len(keys) > 1:
            self._report.withdraw(self._id, Conflict(self._name, "it has got another primary key"))
        key_columns = keys[0].columns if keys else ()
        return replace(
            now,
            fields=tuple([self._field(number, key_columns) for number in numbers]),
            constraints=constraints,
            indexes=tuple([indexes[name] for name in order if name in indexes]),
            keyed=bool(keys) and (now.keyed if before.keyed == after.keyed else before.keyed),
            options=self._options(),
            comment=self._merged([record.comment for record in self._records], "the comment"),
            unlogged=self._merged([record.unlogged for record in self._records], "UNLOGGED"),
            tuning=self._merged([record.tuning for record in self._records], "the storage parameters"),
        )

    def _merged(self, sides: list[T], what: str) -> T:
        before, after, now = sides
        if (self._id, what) in self._report.withdrawn:
            return now
        return self._report.merged(before, after, now, self._name, what)

    def _options(self) -> dict[str, Any]:
        options = {}
        for name in in_order(record.options for record in self._records):
            values = [record.options.get(name) for record in self._records]
            value = values[-1] if name in NEVER_RESTORED else self._merged(values, f"option {name}")
            if value is not None:
                options[name] = value
        return options

    def _field(self, number: int, key_columns: tuple[str, ...]) -> Field:
        before, after, now = [side.fields.get(number) for side in self._parts]
        field = now or before
        assert field is not None
        if before and after and now:
            for title in PROPERTIES:
                sides = [property_of(side, title) for side in (before, after, now)]
                field = replace(field, **self._merged(sides, f"{title} of column {field.name}"))
        if (self._id, f"NOT NULL of column {field.name}") in self._report.withdrawn:
            field = replace(field, not_null=False)
        if field.name in key_columns and not field.not_null:
            self._report.withdraw(self._id, Conflict(self._name, f"its primary key needs NOT NULL for {field.name}"))
        is_later = now is not None and property_of(now, "the default") == property_of(field, "the default")
        lack = (self._parts.now if is_later else self._parts.before).lack_of(field)
        if lack is not None and is_later and not self.is_restored:
            self._keep(lack, f"column {field.name}")
        elif lack is not None:
            self._report.skip(Conflict(self._name, f"the default of column {field.name} needs {lack.what}"))
            field = replace(field, sequence="", identity="", generated="")
        return field

    def _rules(self) -> list[Rule]:
        rules = []
        for title in in_order(side.rules for side in self._parts):
            sides = [side.rules.get(title) for side in self._parts]
            rule = self._merged(sides, title)
            current = sides[-1]
            if rule is None and current and current.entries and current.entries.name in self.recreated_indexes:
                self._report.skip(Conflict(self._name, f"{title} was created again later", is_repaired=True))
                rule = current
            if rule != sides[-1]:
                self.undone_rules.add(title)
            if rule is None or (self.is_restored and (self._id, title) in self._report.withdrawn):
                continue
            is_later = rule == sides[-1] and not self.is_restored
            lack = (self._parts.now if is_later else self._parts.before).lack_of(rule)
            if lack is not None and is_later:
                self._keep(lack, title)
            elif lack is not None:
                self._report.withdraw((self._id, title), Conflict(self._name, f"{title} needs {lack.what}"))
            rules.append(rule)
        return rules

    def _keep(self, lack: Lack, dependent: str) -> None:
        """Record that the undo would remove something on which a later part of this table depends."""
        dependent = dependent if lack.owner == self._id else self._title
        self._report.withdraw(lack.owner, Conflict(lack.namespace, f"{dependent} depends on {lack.what}"))
