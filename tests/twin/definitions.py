"""Generate changes of definitions: columns, constraints, indexes, views, sequences and enums."""

from __future__ import annotations

from tests.twin import values
from tests.twin.model import COLUMN_NAMES, Case, Column, Scope, Table
from tests.twin.schemas import ACTIONS, Schema
from tests.twin.tree import Sql, listed, optional, sql
from tests.twin.vocabulary import family, is_ordered

_NEW = "made"
"""The name of what a case creates. Such a case is undone."""


class Definitions:
    def __init__(self, schema: Schema) -> None:
        self.schema = schema
        self.queries = schema.queries
        self.expressions = schema.expressions
        self.dice = schema.dice

    def change(self) -> Case:
        """Return a change. It lasts if the model of the tables is right whether it succeeds or not, or nearly so."""
        dice = self.dice
        table = dice.pick(self.schema.stored)
        lasting = {self._add_column: 3.0, self._drop_column: 2, self._rename_column: 3, self._constrain: 3}
        lasting |= {self.schema.index: 1, self._loosen: 1}
        undone = {self._retype: 3.0, self._set_default: 1, self._if_exists: 2, self._sequence: 2, self._enum: 0.5}
        making = {self._copy: 2.0, self._like: 1, self._rename_table: 0.5}
        make = dice.weighted(lasting | undone | making)
        probes = (f"SELECT * FROM {_NEW}",) if make in making else self.schema.probes(table)
        return Case(make(table), "definitions", probes=probes, changes=True, is_undone=make not in lasting)

    def _plain_column(self, table: Table) -> Column | None:
        columns = [one for one in table.columns if not one.is_key and one.name not in table.key]
        return self.dice.pick(columns) if len(columns) > 1 else None

    def _add_column(self, table: Table) -> Sql:
        definition = self.schema.column(table)
        if table.columns[-1].is_required:
            definition = sql(definition, " DEFAULT ", self.expressions.constant(table.columns[-1].type, null=0))
        return sql(f"ALTER TABLE {table.name} ADD COLUMN ", definition, label="ADD COLUMN")

    def _drop_column(self, table: Table) -> Sql:
        column = self._plain_column(table)
        is_needed = any(one.is_view for one in self.schema.tables) or any(one.is_computed for one in table.columns)
        if column is None or is_needed:
            return self._rename_column(table)
        table.columns.remove(column)
        table.former_names.append(column.name)
        table.unique = [one for one in table.unique if column.name not in one[1:-1].split(", ")]
        return sql(f"ALTER TABLE {table.name} DROP COLUMN {column.name}", label="DROP COLUMN")

    def _rename_column(self, table: Table) -> Sql:
        column = self._plain_column(table)
        if column is None:
            return self._add_column(table)
        name = self.dice.fresh(COLUMN_NAMES, [one.name for one in table.columns])
        table.columns[table.columns.index(column)] = column._replace(name=name)
        table.former_names.append(column.name)
        table.unique = [one.replace(f"({column.name},", f"({name},") for one in table.unique]
        table.unique = [f"({name})" if one == f"({column.name})" else one for one in table.unique]
        return sql(f"ALTER TABLE {table.name} RENAME {column.name} TO {name}", label="RENAME COLUMN")

    def _if_exists(self, table: Table) -> Sql:
        """Name a column that may exist, perhaps in another case."""
        dice = self.dice
        name = dice.pick([*COLUMN_NAMES, *[one.name for one in table.columns] * 3])
        name = dice.pick((name, name.strip('"'), '"' + name.strip('"').upper() + '"'))
        head = f"ALTER TABLE {table.name}"
        if dice.chance(0.5):
            return sql(f"{head} DROP COLUMN IF EXISTS {name}", dice.pick(("", " CASCADE")), label="DROP IF EXISTS")
        return sql(f"{head} ADD COLUMN IF NOT EXISTS {name} int4 DEFAULT 7", label="ADD IF NOT EXISTS")

    def _retype(self, table: Table) -> Sql:
        dice = self.dice
        column = dice.pick(table.columns)
        type = dice.pick((*family(column.type), "text"))
        using = None
        if dice.chance(0.3):
            type = dice.type()
            using = sql(" USING ", self.expressions.of(type, self.schema.own_scope(table), 1))
        head = f"ALTER TABLE {table.name} ALTER COLUMN {column.name} TYPE {self.schema.spelt(type)}"
        return sql(head, using, label=f"ALTER TYPE({column.type}, {type})")

    def _constrain(self, table: Table) -> Sql:
        dice = self.dice
        columns = dice.some([one for one in table.columns if is_ordered(one.type)], 1, 2)
        names = listed(one.name for one in columns)
        head = f"ALTER TABLE {table.name} "
        condition = self.expressions.condition(self.schema.own_scope(table), 1)
        unchecked = dice.maybe(0.4, lambda: optional(" NOT VALID"))
        nulls = dice.pick(("", "", "NULLS NOT DISTINCT "))
        forms = [
            sql(head, "ADD CHECK (", condition, ")", unchecked, label="ADD CHECK"),
            sql(head, f"ADD UNIQUE {nulls}(", names, ")", dice.pick(("", " DEFERRABLE")), label="ADD UNIQUE"),
            sql(head, f"ALTER {columns[0].name} SET NOT NULL", label="SET NOT NULL"),
            sql(
                f"CREATE UNIQUE INDEX ON {table.name} (",
                names,
                ")",
                optional(" WHERE ", condition),
                label="UNIQUE INDEX",
            ),
        ]
        for parent in self.schema.stored:
            for target in parent.unique:
                own = self._referring(table, parent, target)
                if own:
                    match = dice.pick(("", "", " MATCH FULL"))
                    key = f"ADD FOREIGN KEY ({own}) REFERENCES {parent.name} {target}{match}"
                    actions = f" ON DELETE {dice.pick(ACTIONS)} ON UPDATE {dice.pick(ACTIONS)}"
                    forms.append(sql(head, key, optional(actions), unchecked, label="ADD FOREIGN KEY"))
        statement = dice.pick(forms)
        if statement.label == "ADD FOREIGN KEY":
            table.parents += [one.name for one in self.schema.stored]
        return statement

    def _referring(self, table: Table, parent: Table, target: str) -> str:
        """Return columns of the table that could refer to these of the parent, or nothing."""
        types = {one.name: one.type for one in parent.columns}
        chosen: list[str] = []
        for name in target[1:-1].split(", "):
            fitting = [one.name for one in table.columns if one.type in family(types[name]) and one.name not in chosen]
            if not fitting:
                return ""
            chosen.append(self.dice.pick(fitting))
        return ", ".join(chosen)

    def _loosen(self, table: Table) -> Sql:
        """Drop or validate a constraint by the name that PostgreSQL gives it."""
        column = self.dice.pick(table.columns[1:]).name
        prefix = f"{table.name}_{column.strip(chr(34))}"
        name = self.dice.pick((f"{prefix}_key", f"{prefix}_fkey", f"{prefix}_check", f"{table.name}_check"))
        actions = (
            f'DROP CONSTRAINT IF EXISTS "{name}"',
            f'VALIDATE CONSTRAINT "{name}"',
            f"ALTER {column} DROP NOT NULL",
            f"ALTER {column} DROP DEFAULT",
        )
        return sql(f"ALTER TABLE {table.name} {self.dice.pick(actions)}", label="loosen")

    def _set_default(self, table: Table) -> Sql:
        column = self.dice.pick(table.columns)
        default = self.expressions.of(self.dice.pick(family(column.type)), Scope(), 1, is_placed=True)
        change = sql(f"ALTER TABLE {table.name} ALTER {column.name} SET DEFAULT ", default)
        return sql(change, f"; UPDATE {table.name} SET {column.name} = DEFAULT", label="SET DEFAULT")

    def _copy(self, table: Table) -> Sql:
        self.queries.budget = 1
        query = self.queries.query(Scope(tables=self.schema.tables))
        kind = self.dice.pick(("TABLE", "VIEW", "TEMPORARY TABLE", "OR REPLACE VIEW"))
        later = None
        if kind.endswith("VIEW") and self.dice.chance(0.3):
            # a view keeps the columns that it had, and their meaning
            name = self.dice.fresh(COLUMN_NAMES, [one.name for one in table.columns])
            later = optional(f"; ALTER TABLE {table.name} ADD {name} int4 DEFAULT 7", label="ADD COLUMN")
        return sql(f"CREATE {kind} {_NEW} AS ", query.sql, later, label=f"CREATE {kind} AS")

    def _like(self, table: Table) -> Sql:
        dice = self.dice
        including = dice.pick(("", " INCLUDING DEFAULTS", " INCLUDING ALL", " INCLUDING CONSTRAINTS INCLUDING INDEXES"))
        names = ", ".join(one.name for one in table.columns if one.name == "id" or one.is_required or dice.chance(0.5))
        insert = f"; INSERT INTO {_NEW} ({names}) SELECT {names} FROM {table.name}"
        again = dice.maybe(0.5, lambda: optional(insert, " ON CONFLICT DO NOTHING"))
        return sql(f"CREATE TABLE {_NEW} (LIKE {table.name}{including})", insert, again, label="LIKE")

    def _rename_table(self, table: Table) -> Sql:
        delete = optional(f"; DELETE FROM {_NEW} WHERE id = '1'")
        return sql(f"ALTER TABLE {table.name} RENAME TO {_NEW}", delete, label="RENAME TABLE")

    def _sequence(self, table: Table) -> Sql:
        dice = self.dice

        def options() -> Sql:
            forms = (
                f" AS {dice.pick(('smallint', 'integer', 'bigint'))}",
                f" INCREMENT {dice.pick((2, -1, -3, 20000))}",
                dice.pick((" MINVALUE -2", " MINVALUE 0", " NO MINVALUE")),
                dice.pick((" MAXVALUE 3", " MAXVALUE 50", " NO MAXVALUE")),
                f" START {dice.pick((1, 2, -1))}",
                dice.pick((" CYCLE", " CYCLE", " NO CYCLE")),
            )
            return sql(*map(optional, dice.some(forms, 1, 4)))

        steps = (
            sql(f"SELECT nextval('{_NEW}')"),
            sql(f"SELECT setval('{_NEW}', {dice.pick((1, 2, -1))}, {dice.pick(('true', 'false'))})"),
            sql(f"ALTER SEQUENCE {_NEW} RESTART{dice.pick(('', ' 2'))}"),
            sql(f"ALTER SEQUENCE {_NEW}", options()),
        )
        middle = [optional("; ", one) for one in dice.some(steps, 0, 3)]
        reading = f"; SELECT nextval('{_NEW}'), currval('{_NEW}') FROM generate_series(1, 4)"
        return sql(f"CREATE SEQUENCE {_NEW}", options(), *middle, reading, label="CREATE SEQUENCE")

    def _enum(self, table: Table) -> Sql:
        label = self.dice.pick(values.LABELS)
        reading = f"; SELECT enum_range(NULL::{values.ENUM})"
        return sql(f"ALTER TYPE {values.ENUM} RENAME VALUE '{label}' TO 'other'", reading, label="RENAME VALUE")
