"""Generate tables with their constraints and rows, views and indexes."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from tests.twin import values
from tests.twin.expressions import MODIFIERS
from tests.twin.model import COLUMN_NAMES, SHARED_NAMES, Case, Column, Scope, Source, Table
from tests.twin.queries import Queries
from tests.twin.tree import Constant, Spelling, Sql, Trait, listed, optional, sql
from tests.twin.vocabulary import family, is_ordered

SEQUENCE: Final = "tickets"
_INDEXED: Final = {"text": "lower({})", "int4": "({} + 1)", "jsonb": "({} ->> 'a')", "numeric": "round({})"}
ACTIONS: Final = ("CASCADE", "CASCADE", "SET NULL", "SET DEFAULT", "RESTRICT", "NO ACTION")


class Schema:
    """The definitions as the generator expects them. If a change fails, later statements fail on both sides."""

    def __init__(self, queries: Queries) -> None:
        self.queries = queries
        self.expressions = queries.expressions
        self.dice = queries.dice
        self.tables = queries.dice.tables
        self._rows: dict[str, int] = {}

    @property
    def stored(self) -> list[Table]:
        return [one for one in self.tables if not one.is_view]

    def probes(self, table: Table) -> tuple[str, ...]:
        """Return queries for the table, and for those that a foreign key can change with it."""
        names = [table.name]
        for other in self.stored:
            if other is not table and (table.is_view or set(names).intersection(other.parents)):
                names.append(other.name)
        return tuple(f"SELECT * FROM {name}" for name in names)

    def setup(self) -> list[Case]:
        dice = self.dice
        statements = [
            sql(f"SET TimeZone = '{dice.pick(values.ZONES)}'"),
            sql(f"CREATE TYPE {values.ENUM} AS ENUM ({', '.join(map(repr, values.LABELS))})"),
            sql(f"CREATE SEQUENCE {SEQUENCE}"),
        ]
        cases = [Case(one, "setup", changes=True) for one in statements]
        for name in dice.some(SHARED_NAMES, 2, 3):
            table, create = self._table(name)
            self.tables.append(table)
            cases.append(Case(create, "setup", changes=True))
            if self._rows[name]:
                cases.append(Case(self._insert(table), "setup", probes=self.probes(table), changes=True))
            if dice.chance(0.4):
                cases.append(Case(self.index(table), "setup", changes=True))
        if dice.chance(0.5):
            cases.append(Case(self._view(), "setup", changes=True))
        return cases

    def spelt(self, type: str) -> str:
        item = type.removesuffix("[]")
        if item in MODIFIERS and (item == "bpchar" or self.dice.chance(0.4)):
            # the last spelling has room for all values
            return (self.dice.pick(MODIFIERS[item]) if self.dice.special < 0.2 else MODIFIERS[item][-1]) + type[
                len(item) :
            ]
        return type

    def own_scope(self, table: Table) -> Scope:
        return Scope([Source(table.name, [one for one in table.columns if not one.is_computed])], is_bare=True)

    def _table(self, name: str) -> tuple[Table, Sql]:
        dice = self.dice
        table = Table(name, [])
        self._rows[name] = dice.weighted({0: 1, 1: 1, 3: 4, 4: 6, 5: 6, 6: 4, 7: 2})
        definitions = [self._key(table)]
        parents = [one for one in self.stored if one.key == ["id"] and self._rows[one.name]]
        if parents and dice.chance(0.6):
            definitions.append(self._foreign_key(table, dice.pick(parents)))
        elif table.key and dice.chance(0.2):
            definitions.append(self._foreign_key(table, table))
        for _ in dice.times(2, 4):
            definitions.append(self.column(table))
        other = dice.pick(table.columns[1:])
        if is_ordered(other.type) and not other.is_computed and not other.refers:
            if table.key and dice.chance(0.15):
                table.unique.append(f"({other.name}, id)")
                definitions.append(optional(f"UNIQUE ({other.name}, id)", label="UNIQUE"))
            elif not table.key and not other.is_key and f"({other.name})" not in table.unique and dice.chance(0.6):
                table.key = dice.some(["id", other.name], 2, 2)
                table.unique.append(f"({', '.join(table.key)})")
                table.columns = [
                    one._replace(is_required=True) if one.name in table.key else one for one in table.columns
                ]
                definitions.append(sql(f"PRIMARY KEY {table.unique[-1]}", label="PRIMARY KEY"))
        if dice.chance(0.2):
            # the first rows must pass, so the condition holds for the later ones
            condition = self.expressions.condition(self.own_scope(table), 1)
            first_rows = "id::text < '8'"
            definitions.append(sql(f"CHECK ({first_rows} OR ", condition, ")", label="CHECK"))
        return table, sql(f"CREATE TABLE {name} (", listed(definitions), ")", label="CREATE TABLE")

    def _key(self, table: Table) -> Sql:
        form = self.dice.weighted(
            {"int4": 6, "int8": 1, "text": 1, "numeric": 0.5, "serial": 2, "identity": 1, "none": 3}
        )
        type = form if form in values.POOLS else "int4"
        table.columns.append(Column("id", type, is_required=form in values.POOLS, is_key=True))
        if form == "none":
            return sql("id int4")
        table.key = ["id"]
        table.unique.append("(id)")
        if form in values.POOLS:
            return sql(f"id {type} PRIMARY KEY")
        table.sequence = f"{table.name}_id_seq"
        return sql(
            "id serial PRIMARY KEY" if form == "serial" else "id int4 GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY"
        )

    def _foreign_key(self, table: Table, parent: Table) -> Sql:
        dice = self.dice
        type = parent.columns[0].type
        if type in family("int4") and dice.chance(0.2):
            type = dice.pick(("int2", "int4", "int8"))
        table.parents.append(parent.name)
        table.columns.append(Column(parent.name, type, is_key=True, refers=parent.name))
        actions = [optional(f" ON {event} {dice.pick(ACTIONS)}") for event in dice.some(("DELETE", "UPDATE"), 1, 2)]
        default = dice.maybe(0.3, lambda: optional(" DEFAULT '1'"))
        deferred = dice.maybe(0.1, lambda: optional(" DEFERRABLE INITIALLY DEFERRED"))
        reference = optional(f" REFERENCES {parent.name}", *actions, deferred, label="REFERENCES")
        return _of_column(sql(f"{parent.name} {type}", default, reference), table, parent.name)

    def column(self, table: Table) -> Sql:
        """Add a column to the model, and return its definition."""
        dice = self.dice
        taken = [one.name for one in table.columns]
        column = Column(dice.fresh(COLUMN_NAMES, taken), dice.type())
        extra = None
        form = dice.weighted({"": 12, "DEFAULT": 3, "NOT NULL": 1, "UNIQUE": 1.5, "GENERATED": 1})
        if form == "DEFAULT":
            extra = optional(" DEFAULT ", self.expressions.constant(column.type, is_placed=True), label=form)
        elif form == "NOT NULL":
            column = column._replace(is_required=True)
            extra = optional(" NOT NULL", label=form)
        elif form == "UNIQUE":
            if not is_ordered(column.type) or column.type.endswith("[]") or dice.chance(0.3):
                column = column._replace(type="int4", is_key=True)
            table.unique.append(f"({column.name})")
            extra = optional(" UNIQUE", label=form)
        elif form == "GENERATED":
            base = dice.pick([one for one in table.columns if not one.is_computed])
            column = column._replace(type=base.type, is_computed=True)
            fallback = self.expressions.constant(base.type, is_placed=True)
            extra = sql(f" GENERATED ALWAYS AS (coalesce({base.name}, ", fallback, ")) STORED", label=form)
        table.columns.append(column)
        spelt = column.type if form == "UNIQUE" and column.type != "bpchar" else self.spelt(column.type)
        return _of_column(sql(f"{column.name} {spelt}", extra), table, column.name)

    def _insert(self, table: Table) -> Sql:
        columns = [one for one in table.columns if not one.is_computed]
        rows = []
        for number in range(1, self._rows[table.name] + 1):
            cells = []
            for column in columns:
                cell = Constant(type=column.type, values=(self._cell(table, column, number),), spelling=Spelling.QUOTED)
                cells.append(_of_column(cell, table, column.name))
            rows.append(sql("(", listed(cells), ")"))
        names = listed(_of_column(sql(one.name), table, one.name) for one in columns)
        return sql(
            f"INSERT INTO {table.name} (", names, ") VALUES ", listed(rows, traits=Trait.ANY_ORDER), label="rows"
        )

    def _cell(self, table: Table, column: Column, number: int) -> str | None:
        dice = self.dice
        if column.name != "id" and not column.is_required and dice.chance(0.2):
            return None
        if column.refers:
            return str(dice.random.randint(1, self._rows[column.refers]))
        if column.is_key:
            return str(number)
        if f"({column.name})" in table.unique:
            usual = values.POOLS[column.type].usual
            return usual[number - 1] if number <= len(usual) else None
        return values.draw(dice.random, column.type, dice.special)

    def index(self, table: Table) -> Sql:
        dice = self.dice
        columns = dice.some([one for one in table.columns if is_ordered(one.type)], 1, 2)
        keys = [one.name + dice.pick(("", "", " DESC")) for one in columns]
        if columns[0].type in _INDEXED and dice.chance(0.4):
            keys[0] = _INDEXED[columns[0].type].format(columns[0].name)
        scope = Scope([Source(table.name, columns)], is_bare=True)
        where = dice.maybe(
            0.2, lambda: optional(" WHERE ", self.expressions.condition(scope, 0), label="partial index")
        )
        return sql(f"CREATE INDEX ON {table.name} (", listed(keys), ")", where, label="CREATE INDEX")

    def _view(self) -> Sql:
        name = self.dice.fresh((*SHARED_NAMES, "v"), [one.name for one in self.tables])
        self.queries.budget = self.dice.pick((0, 0, 1))
        query = self.queries.query(Scope(tables=[*self.tables]))
        self.tables.append(Table(name, [Column(one.name, one.type) for one in query.columns], is_view=True))
        return sql(f"CREATE VIEW {name} AS ", query.sql, label="CREATE VIEW")


def _of_column(part: Sql, table: Table, name: str) -> Sql:
    return replace(part, column=f"{table.name}.{name}")
