"""Name each difference between the sets of rules by which a statement can be run (ADR 45).

There are three: KVQL's own, PostgreSQL's, and the *frozen* rules of KVQL 0.10. A view, CHECK, default, generated column
or index keeps the rules under which it was declared, so those from earlier releases use the frozen ones. A script can
ask for them with ``PRAGMA rules = kvql_0_10``.

Only ``dialect_of`` tests the flags of a request or a stored definition. All other code asks the dialect for one
difference. To change the result of an expression or a statement, add an attribute with the new value to ``Dialect``,
give it the old value in ``_Frozen``, and teach ``kvql.protocol.frozen_rules`` which definitions it affects.
Never change what the frozen rules compute.
"""

from __future__ import annotations

from typing import Any, Final, Protocol

from kvql import errors


class Dialect:
    """The rules of a statement or of a stored definition. The values here are KVQL's own."""

    __slots__ = ()

    name: str = "kvql"
    """The name in ``PRAGMA rules``."""
    stored_name: str = "kvql_0_11"
    """The name in an export, and in the stored form of an index."""
    postgres: bool = False
    frozen_rules: bool = False
    edition: int = 1
    """The flags to write into a request and into a stored definition. They are copied, never tested."""
    has_editions: bool = True
    """These are KVQL's own rules, today's or the frozen ones. A definition needs no translation between the two."""

    # names
    folds_names: bool = False
    """A name inside a text, as in ``nextval('Ids')``, means its lower case unless it has double quotes."""
    names_columns_internally: bool = False
    """A result column without AS is called ``int4``, ``btrim`` or ``array``, whatever was written."""
    fields_hide_keywords: bool = True
    """A field of a document hides ``current_date`` and its like, and the word in ``array[1]``."""
    columns_hide_pair: bool = False
    """In every source, a column called ``key`` or ``value`` hides the key or the value of the pair."""
    prefers_sources: bool = False
    """In ``a.b``, a table or alias ``a`` of any query wins over a JSON column, over ``key``, ``value`` and ``old``."""
    prefers_exact_case: bool = False
    """Names can differ only in case. A name in another case counts only if no query has an exact match."""
    retires_pair_names: bool = False
    """Once a table has had a column ``key`` or ``value``, this name does not mean the pair's any more."""
    prefers_aliases: bool = True
    """WHERE and HAVING know the aliases of the result, and an alias can hide a field."""
    refuses_ambiguous_results: bool = False
    """ORDER BY and GROUP BY fail for a name that two different result columns have."""
    doubts_dates_in_texts: bool = True
    """A comparison of TEXT is reported if a date such as ``12/31/2025`` would have another result as a time."""
    reports_slips: bool = True
    """A statement on documents that was probably meant otherwise, such as ``tags = 'admin'``, gets a notice."""
    has_global_index_names: bool = False
    """The name of an index is unique in the store, and not only in its namespace."""

    # the types of expressions
    infers_literal_types: bool = False
    """A quoted constant gets the type that its place needs."""
    resolves_overloads: bool = False
    """The SQL types of the operands choose an operator or a function, its implicit casts and the type of its result."""
    unifies_columns: bool = False
    """Each column of VALUES, of a set operation and of a recursive query has one type."""
    types_documents: bool = False
    """The fields of documents are columns, with the types that were seen in them."""
    casts_limits: bool = False
    """LIMIT and OFFSET convert any value. Otherwise a parameter must be an integer."""

    # values
    has_exact_types: bool = False
    """Types such as ``smallint``, ``real``, ``char`` and ``bytea`` have their own ranges and spellings."""
    has_time_zones: bool = False
    """Times are read and computed in the zone of the session. Otherwise all are in UTC."""
    has_json_scalars: bool = False
    """A number, a text or ``null`` in a JSON column stays JSON. Otherwise it is the plain value."""
    folds_intervals: bool = True
    """Every 24 hours of an interval count as a day. Otherwise its months, days and time stay apart."""
    nan_is_null: bool = True
    """NaN is stored as NULL, as pandas means it."""
    nulls_are_largest: bool = False
    """NULL is sorted after all values, and so comes first with DESC."""
    orders_nulls_last: bool = True
    """An ascending ORDER BY puts NULL last."""
    divides_fields_exactly: bool = True
    """Dividing two integers keeps the fraction if one of them comes from a document or a file."""
    assigns_items_from_one: bool = False
    """In ``SET a[1] = …``, the subscripts of an array column count from 1."""

    # writes
    casts_on_assignment: bool = False
    """A value for a column is converted by the type of its expression, and a text column takes every type."""
    rechecks_partial_keys: bool = False
    """An UPDATE of other columns fails if a foreign key with MATCH FULL and NOT VALID is partly NULL in the row."""
    acts_on_replaced_parents: bool = False
    """ON DELETE also acts if the same statement gives the values of the deleted parent to another row."""
    assigns_bits: bool = True
    """A boolean column takes 0 and 1, and an integer column takes TRUE and FALSE."""
    trims_excess_spaces: bool = False
    """A text that is too long only by spaces at its end is cut, and not refused."""
    insert_creates_namespaces: bool = True
    """INSERT creates a namespace that it names. Otherwise it creates only that of the session."""
    conflicts_on_any_index: bool = False
    """ON CONFLICT without a target covers the unique indexes, even in a namespace without constraints."""
    assigns_rows_apart: bool = False
    """Each row of INSERT … VALUES is converted to the columns by itself, even if one has a subquery."""
    numbers_rows_in_turn: bool = False
    """In INSERT … VALUES, ``currval`` and ``lastval`` see the numbers that defaults have taken before them."""
    returns_all_sources: bool = False
    """After UPDATE … FROM and DELETE … USING, ``RETURNING *`` also has the columns of the other sources."""

    # queries and definitions
    has_implicit_from: bool = True
    """A query without FROM can read the namespace of the session."""
    nulls_missing_rows: bool = False
    """The whole row of a subquery is NULL where an outer join finds no partner for it."""
    expands_after_sort: bool = False
    """A function in the SELECT list that returns rows does so after ORDER BY and DISTINCT ON, unless these use it."""
    has_records: bool = False
    """The whole row of a table is compared and sorted by its columns in their order, and not as a JSON object."""
    numbers_integer_keys: bool = True
    """A lone INTEGER PRIMARY KEY counts by itself, as in SQLite."""
    replaces_view_types: bool = True
    """CREATE OR REPLACE VIEW can change the type of a column, unless another view reads it."""
    retypes_sequence_limits: bool = False
    """In ALTER SEQUENCE … AS, a limit at the end of the old type follows the new one even after NO MINVALUE."""
    drops_including_indexes: bool = False
    """DROP COLUMN also drops an index that has the column only after INCLUDE."""
    prints_standard_sql: bool = False
    """A printed definition avoids KVQL's own syntax where it can, because PostgreSQL itself may read it."""
    prefers_catalog: bool = False
    """The reserved tables of the catalog, and its statistics, hide namespaces with their names."""
    lists_needed_columns: bool = False
    """``pg_depend`` names the columns that an index, a constraint or a default needs. Otherwise it names their table,
    because KVQL's dialect for SQLAlchemy takes each row about a column for a sequence."""
    has_row_security_setting: bool = False
    """With ``row_security = off``, a query fails if rights hide rows from it."""

    # messages
    suggests_undo: bool = True
    """After DROP, a notice says how to restore the namespace."""
    version_format: str = "{own}"
    """The result of ``version()``."""
    has_specific_codes: bool = False
    """An error has PostgreSQL's SQLSTATE where KVQL has a more general one."""
    row_width_code: str = errors.INVALID
    """The SQLSTATE for a row of INSERT with too many or too few values."""

    def name_key(self, name: str) -> str:
        """Return a text that is equal for two names if one table or one WITH cannot have both."""
        return name if self.prefers_exact_case else name.lower()

    def puts_nulls_first(self, *, descending: bool) -> bool:
        """Return where NULL goes in an ORDER BY that has neither NULLS FIRST nor NULLS LAST."""
        return self.nulls_are_largest if descending else not self.orders_nulls_last


class _Postgres(Dialect):
    __slots__ = ()

    name = stored_name = "postgres"
    postgres = True
    has_editions = False

    folds_names = True
    names_columns_internally = True
    fields_hide_keywords = False
    columns_hide_pair = True
    prefers_sources = True
    prefers_exact_case = True
    retires_pair_names = True
    prefers_aliases = False
    refuses_ambiguous_results = True
    doubts_dates_in_texts = False
    reports_slips = False
    has_global_index_names = True

    infers_literal_types = True
    resolves_overloads = True
    unifies_columns = True
    types_documents = True
    casts_limits = True

    has_exact_types = True
    has_time_zones = True
    has_json_scalars = True
    folds_intervals = False
    nan_is_null = False
    nulls_are_largest = True
    divides_fields_exactly = False
    assigns_items_from_one = True

    casts_on_assignment = True
    rechecks_partial_keys = True
    acts_on_replaced_parents = True
    assigns_bits = False
    trims_excess_spaces = True
    insert_creates_namespaces = False
    conflicts_on_any_index = True
    assigns_rows_apart = True
    numbers_rows_in_turn = True
    returns_all_sources = True

    has_implicit_from = False
    nulls_missing_rows = True
    expands_after_sort = True
    has_records = True
    numbers_integer_keys = False
    replaces_view_types = False
    retypes_sequence_limits = True
    drops_including_indexes = True
    prints_standard_sql = True
    prefers_catalog = True
    lists_needed_columns = True
    has_row_security_setting = True

    suggests_undo = False
    version_format = "PostgreSQL {emulated} ({own})"
    has_specific_codes = True
    row_width_code = errors.SYNTAX


class _Frozen(Dialect):
    __slots__ = ()

    name = "kvql_0_10"
    stored_name = "kvql"
    frozen_rules = True
    edition = 0

    orders_nulls_last = False
    divides_fields_exactly = False


KVQL: Final = Dialect()
FROZEN: Final[Dialect] = _Frozen()
POSTGRES: Final[Dialect] = _Postgres()
BY_STORED_NAME: Final = {one.stored_name: one for one in (KVQL, FROZEN, POSTGRES)}


class _Flagged(Protocol):
    @property
    def postgres(self) -> bool: ...
    @property
    def frozen_rules(self) -> bool: ...


def dialect_of(flagged: _Flagged) -> Dialect:
    """Return the dialect of a request, or of a stored column, index or constraint."""
    if flagged.postgres:
        return POSTGRES
    return FROZEN if flagged.frozen_rules else KVQL


def by_pragma(name: str) -> Dialect:
    """Return the dialect in which a script runs after ``PRAGMA rules = name``."""
    # Like the frozen rules, SQLite sorts NULL first and drops the remainder of any two integers.
    return {POSTGRES.name: POSTGRES, FROZEN.name: FROZEN, "sqlite": FROZEN}.get(name, KVQL)


def set_dialect(request: Any, dialect: Dialect) -> None:
    request.postgres = dialect.postgres
    request.frozen_rules = dialect.frozen_rules


RULE_FIELDS: Final = ("postgres", "frozen_rules", "time_zone", "day_first", "iso_intervals", "escapes_bytes")
"""The fields of a request that have its dialect, and the settings of its session that change results."""


def copy_rules(source: _Flagged, target: _Flagged) -> None:
    for name in RULE_FIELDS:
        setattr(target, name, getattr(source, name))
