"""Read the catalog: the records of all users and namespaces. They are pairs of the internal system namespace. So they
are transactional, durable and part of backups, like all data.

The keys are ``namespace/NAME``, ``dropped/NAME/TIME`` (dropped namespaces that can be restored), ``storage/NAME``,
``sequences/NAME``, ``user/NAME``, ``key/KID`` (signing keys), ``token/…`` (refresh tokens and revocations),
``known/NAME`` (users that were created from users.json) and ``grant/create``. The values are JSON objects. If another
commit changes a record that a transaction has read, the transaction cannot commit, because the user's rights may have
changed.

The engine keeps the pairs of a namespace under a name called its *storage*. At first this is the name of the namespace.
It stays the same if the namespace is dropped, or restored under another name. If a new namespace then gets the old
name, its pairs need another storage, which has a random name (ADR 24).
"""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable
from functools import cached_property
from itertools import dropwhile
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

import msgspec
from msgspec.structs import replace

from kvql.language.full_names import is_temporary
from kvql.language.names import QUEUE_COLUMNS, RESERVED
from kvql.language.namespace_options import SECRET
from kvql.support.recent import Recent
from kvql.support.records import NamedTuple
from kvql.values import Json
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry, Pause, at_once, members_storage
from kvql_server.engines.entries import Meta
from kvql_server.engines.row_layouts import UNCOMMITTED, Conversion, Scrub, Step
from kvql_server.engines.sizes import PAIR_BYTES
from kvql_server.model.history_horizon import NEVER
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.catalog.cache_read_tracking import Marks

SEQUENCE: Final = "sequence/"
"""The prefix of the system keys that store the last generated key number of each namespace, and the last number of
each sequence."""
SEQUENCES: Final = "sequences/"
ADDED_COLUMNS: Final = "layout/added/"
ERASED_VERSIONS: Final = "erased_versions/"
"""The prefix of the system keys that PURGE HISTORY writes (``sql.history.erased_versions``)."""
NAMESPACE: Final = "namespace/"
SCHEMA: Final = "schema/"
TYPE: Final = "type/"
DROPPED: Final = "dropped/"
STORAGE: Final = "storage/"
"""The prefix of catalog keys that reserve a storage (the name under which the engine keeps a namespace's pairs). A new
namespace must not use a reserved storage, because it still contains data of another namespace."""
USER: Final = "user/"
ROLE: Final = "role/"
KNOWN: Final = "known/"
"""The prefix of catalog keys that remember the names of all users and roles that ever existed."""
EVERYBODY_CREATES: Final = "grant/create"
"""The key that exists after ``GRANT CREATE ON SCHEMA public TO PUBLIC``."""
ADMIN: Final = "ADMIN"
MAX_KEYS: Final = "max_keys"
MAX_BYTES: Final = "max_bytes"
EVICT: Final = "evict"
MAX_VALUE_BYTES: Final = "max_value_bytes"
EXPIRING: Final = frozenset({"default_ttl", EVICT})
"""The options with which rows leave a table without a statement."""
PUBLIC: Final = "public"
"""The option of namespaces that everybody may read by HTTP, through a gateway."""
MAX_READ_LAG: Final = "max_read_lag"
NEVER_RESTORED: Final = frozenset({PUBLIC, MAX_READ_LAG})
"""The options that affect who can read a namespace. Like privileges, they are outside the reach of undo."""
GATEWAY: Final = "gateway"
"""The name of the built-in role for gateways. Its users may read public namespaces."""
PRIMARY_KEY: Final = "PRIMARY KEY"
UNIQUE: Final = "UNIQUE"
CHECK: Final = "CHECK"
FOREIGN_KEY: Final = "FOREIGN KEY"
NO_ACTION: Final = "NO ACTION"
RESTRICT: Final = "RESTRICT"
CASCADE: Final = "CASCADE"
SET_NULL: Final = "SET NULL"
SET_DEFAULT: Final = "SET DEFAULT"
ALWAYS: Final = "ALWAYS"
BY_DEFAULT: Final = "BY DEFAULT"
ON_NULL: Final = "ON NULL"
"""The identity of AUTOINCREMENT and of a lone INTEGER PRIMARY KEY: a NULL gets the next number, too."""
COLLATIONS: Final = {"default": 100, "C": 950, "POSIX": 951, "ucs_basic": 12340, "C.utf8": 12341}
"""The collations, with their OIDs."""


class Grant(msgspec.Struct, frozen=True, omit_defaults=True):
    """Rights that were granted to the user or role ``to``. ``right`` is the highest of them: a number of ``pb.Right``.
    If ``prefix`` is not empty, the rights cover only keys that begin with it."""

    to: str
    right: int
    prefix: str = ""
    id: int = 0
    """The id of the user or role. A later user of the same name has another id, and so none of these rights."""


UNDATED: Final = NEVER - 1
"""Stands for the revision and time of the commit that stores a period. ``decode_entry`` fills in the real ones."""


class Period(msgspec.Struct, frozen=True, omit_defaults=True):
    """The commits between which ``to`` had a grant on a prefix, or between which a user had the role ``to``."""

    to: str
    id: int = 0
    prefix: str = ""
    since: int = 0
    time: int = 0
    """The time of the commit ``since``."""
    until: int = NEVER

    def dated(self, revision: int, time: int) -> Period:
        begun = replace(self, since=revision, time=time) if self.since == UNDATED else self
        return replace(begun, until=revision) if self.until == UNDATED else begun


class Field(msgspec.Struct, frozen=True, omit_defaults=True):
    """A field that CREATE NAMESPACE declares for the values. For ``varchar(20)``, ``type`` is ``varchar`` and
    ``arguments`` is ``(20,)``."""

    name: str
    type: str
    arguments: tuple[int, ...] = ()
    not_null: bool = False
    default: str = ""
    """The expression after DEFAULT, if there is one. ``statements.constraints.defaults`` encodes it."""
    sequence: str = ""
    """The name of the sequence that gives the default. ``default`` is then empty."""
    identity: str = ""
    """ALWAYS, BY_DEFAULT or ON_NULL. It is empty for SERIAL and for ``DEFAULT nextval(…)``."""
    generated: str = ""
    """The expression of GENERATED ALWAYS AS (…) STORED, encoded like ``default``."""
    postgres: bool = False
    """Whether the expression was declared under PostgreSQL's rules."""
    comment: str = ""
    number: int = 0
    """Identifies a column of a table, also after it was renamed. No other column of this table ever gets the number."""
    is_mixed: bool = False
    """Whether members can have an earlier type of the column. Only HISTORY OF sets this; it is never stored."""
    collation: str = ""
    """The name after COLLATE. It is only shown: all collations compare code points."""
    edition: int = 0
    """``Dialect.edition`` of the expression. It is 0 if an earlier release has stored it."""

    @property
    def frozen_rules(self) -> bool:
        return not self.edition


FORMULA: Final = "\0"
"""In the path ``(FORMULA, text)`` of an index, the text is an expression, encoded like the condition."""


def first_name(storage: str) -> str:
    """Return the name under which a table was created: that of its storage, without the random part."""
    return re.sub(r"\.[0-9a-f]{16}$", "", storage)


def formula_in(path: tuple[str, ...]) -> str:
    return path[1] if len(path) == 2 and path[0] == FORMULA else ""


BY_MEMBERS: Final = "m"
"""The id of an index ``USING gin`` begins with this letter, unless a release has built it with one entry for a pair."""


class Index(msgspec.Struct, frozen=True, cache_hash=True, omit_defaults=True):
    """An index that CREATE INDEX has declared. ``paths`` are the paths of the indexed fields in the JSON values:
    ``address.city`` is ``("address", "city")``, and the whole value is ``()``."""

    name: str
    paths: tuple[tuple[str, ...], ...]
    unique: bool = False
    condition: str = ""
    """The condition of a partial index, which contains only some of the pairs. ``expressions.partial_indexes`` encodes
    it."""
    id: str = ""
    """A random text, if the engine stores the entries: those of an earlier index with this name must not be used."""
    constraint: str = ""
    """The kind of the constraint that owns this index, or empty. An index of a FOREIGN_KEY is not shown."""
    descending: tuple[int, ...] = ()
    """The positions in ``paths`` that were declared with DESC. They are only shown: an index is read in both orders."""
    postgres: bool = False
    """Whether the condition was declared under PostgreSQL's rules."""
    comment: str = ""
    nulls_equal: bool = False
    """NULLS NOT DISTINCT."""
    included: tuple[str, ...] = ()
    """The columns after INCLUDE. They are only shown, and so are all the attributes below."""
    method: str = ""
    """The word after USING, or empty for btree. Only ``gin`` has an effect: see ``expressions.gin_index_keys``."""
    collations: tuple[str, ...] = ()
    """One for each path, or none. So are the ``operators``, which name operator classes."""
    operators: tuple[str, ...] = ()
    other_nulls: tuple[int, ...] = ()
    """The positions that were declared with ASC NULLS FIRST or DESC NULLS LAST."""
    tuning: tuple[str, ...] = ()
    """PostgreSQL's storage parameters, such as ``fillfactor=70``."""
    edition: int = 0
    """``Dialect.edition`` of the expression. It is 0 if an earlier release has stored it."""

    @property
    def frozen_rules(self) -> bool:
        return not self.edition


class Constraint(msgspec.Struct, frozen=True, omit_defaults=True):
    """A PRIMARY_KEY, UNIQUE, CHECK or FOREIGN_KEY of a table. Each but a CHECK has an index on its ``columns``.
    The columns of a CHECK are those that it reads."""

    name: str
    kind: str
    columns: tuple[str, ...] = ()
    check: str = ""
    """The condition of a CHECK, encoded like that of an index."""
    postgres: bool = False
    """Whether the condition was declared under PostgreSQL's rules."""
    parent: str = ""
    """The table that a foreign key references."""
    parent_columns: tuple[str, ...] = ()
    on_delete: str = NO_ACTION
    on_update: str = NO_ACTION
    match_full: bool = False
    deferrable: bool = False
    deferred: bool = False
    """INITIALLY DEFERRED."""
    not_valid: bool = False
    """Whether the rows from before the constraint are still unchecked."""
    comment: str = ""
    nulls_equal: bool = False
    """NULLS NOT DISTINCT."""
    edition: int = 0
    """``Dialect.edition`` of the expression. It is 0 if an earlier release has stored it."""

    @property
    def frozen_rules(self) -> bool:
        return not self.edition

    @property
    def index_name(self) -> str:
        """A foreign key leaves its name free for an index of the user, which cannot contain a tab."""
        return f"\t{self.name}" if self.kind == FOREIGN_KEY else self.name


class View(msgspec.Struct, frozen=True, omit_defaults=True):
    """The query of a view: a serialized ``pb.Request`` in Base64, its text, and the namespaces that it reads.

    A RENAME changes neither the request nor the text. ``catalog.view_names`` translates the names in them."""

    query: str
    text: str
    reads: tuple[str, ...] = ()
    widths: tuple[int, ...] = ()
    """The number of columns that the view sees in each of ``reads``. Later ones do not change what ``*`` means."""
    names: tuple[str, ...] = ()
    """The names that the query has for ``reads``. It is empty if these are their present names."""
    columns: tuple[tuple[int, int, str], ...] = ()
    """For each renamed column: the position of its table in ``reads``, its number, and its name in the query."""
    edition: int = 0
    """``Dialect.edition`` of the query. It is 0 if an earlier release has stored it."""


class ColumnChange(msgspec.Struct, frozen=True, omit_defaults=True):
    """The addition, removal, renaming or retyping of one column. Its fields have only name, type and number."""

    before: Field | None = None
    after: Field | None = None
    revision: int = 0
    """The revision of the change. Its own commit stores 0, and ``decode_entry`` takes that of the record."""
    time: int = 0
    """The time of that commit, which is stored in the same way."""
    user: str = ""
    comment: str = ""
    position: int = 0
    """The place that a dropped column had."""
    fill: str = ""
    """The JSON text that older rows have in an added column, if its default was a constant."""
    is_computed: bool = False
    """Whether the values were computed for each row: by another default, or by a USING that is more than a cast."""
    has_lossy_casts: bool = False
    """Stored by 0.10 instead of ``is_computed`` if USING had only casts, but a direct cast could differ from them."""
    is_retyped: bool = False
    restores: int = 0
    """If an undo has retyped the column: the revision whose values it brought back."""
    keeps_rows: bool = False
    """Whether the stored rows were left as they were, so that readers must convert them."""

    @property
    def is_rename(self) -> bool:
        return bool(self.before and self.after) and not self.is_retyped

    @property
    def step(self) -> Step:
        field = self.before or self.after
        assert field is not None
        old = self.before.name if self.before else ""
        new = self.after.name if self.after else ""
        return Step(self.revision or UNCOMMITTED, field.number, old, new, self.fill)


class Layout(msgspec.Struct, frozen=True, omit_defaults=True):
    """The fields that a table had before an earlier release renamed, dropped or retyped a column."""

    fields: tuple[Field, ...]
    marker: str
    """A system key that only the commit of this change wrote. Its revision is the first with other fields."""


class Sequence(msgspec.Struct, frozen=True, omit_defaults=True):
    """The record of a sequence. If a column owns it, the rights on its ``table`` apply to it."""

    owner: str
    counter: str
    """The system key of the last number that was taken. If it is missing, the next number is ``start``. After RESTART
    or ``setval(…, false)``, it has the next number as a text."""
    owner_id: int = 0
    type: str = "bigint"
    start: int = 1
    increment: int = 1
    minimum: int = 1
    maximum: int = 2**63 - 1
    cycle: bool = False
    table: str = ""
    column: str = ""
    comment: str = ""

    def last(self, counter: int | str) -> int:
        """Return the number before the next one, for a value of the counter."""
        return int(counter) - self.increment if isinstance(counter, str) else counter


def _has_spellings(field: Field) -> bool:
    from kvql.values.sql_types import named

    sql = named(field.type)
    return (sql.element or sql).name in ("interval", "bpchar", "inet", "cidr")


class Namespace(msgspec.Struct, frozen=True, omit_defaults=True, dict=True):
    """The record of a namespace. ``options`` are the options that CREATE NAMESPACE … WITH has set. If there are
    ``fields``, each value of the namespace is a JSON object with these fields."""

    owner: str
    options: dict[str, Any] = {}
    fields: tuple[Field, ...] = ()
    since: int = 0
    """The revision of the last commit before the namespace was created. Older history with the same name belongs to an
    earlier namespace, perhaps of another owner, and must not be shown. Records of old releases have 0."""
    storage: str = ""
    """The name under which the engine keeps the pairs of this namespace. If it is empty, the engine uses the
    namespace's name."""
    owner_id: int = 0
    """The id of the owner; see ``User.id``."""
    grants: tuple[Grant, ...] = ()
    """The rights of other users. They belong to the namespace, not to its name: they end when it is dropped, and come
    back when it is restored."""
    created_at: int = 0
    """The time at which a restored namespace was first created, in microseconds since 1970; 0 if it was never
    restored."""
    indexes: tuple[Index, ...] = ()
    published: int = 0
    """The revision of the last commit before the namespace became public. Gateways do not see older states."""
    constraints: tuple[Constraint, ...] = ()
    keyed: bool = False
    """Whether the key of each pair is computed from the primary key. It is not, if the table had rows before."""
    children: tuple[str, ...] = ()
    """The tables whose foreign keys reference this one; perhaps also this table itself."""
    view: View | None = None
    """If this is set, the namespace has no pairs, and ``fields`` are the columns of the query."""
    readers: tuple[str, ...] = ()
    """The views that read this namespace."""
    layouts: tuple[Layout, ...] = ()
    """The fields before ``changes``, oldest first. Only earlier releases have added any."""
    comment: str = ""
    constrained: bool = False
    """Whether a write needs more than the check of its fields: the namespace has constraints, children, sequences or
    generated columns, or is a view. ``encode`` sets it."""
    changes: tuple[ColumnChange, ...] = ()
    """The changes of columns, oldest first, as far as the history or a stored row needs them."""
    on_commit: str = ""
    """For a temporary table: DROP, DELETE ROWS, or empty."""
    last_number: int = 0
    """The highest number that a column ever had."""
    keyed_after: int = 0
    """If the table got its primary key later: the last revision at which rows can have had other keys."""
    unlogged: bool = False
    """Whether it was declared UNLOGGED. This is only shown, and so is ``tuning``."""
    tuning: tuple[str, ...] = ()
    """PostgreSQL's storage parameters, such as ``fillfactor=70``."""
    pair_names: tuple[str, ...] = ()
    """Which of the names ``key`` and ``value`` a column has had. It outlasts ``changes``."""
    materialized: View | None = None
    """If this is set, the table is a materialized view: only REFRESH writes its rows, from this query."""
    refresh: str = ""
    """A random text that identifies the REFRESH whose rows a materialized view has. It is empty after WITH NO DATA."""
    has_collections: bool = False
    """Whether it ever had a collection. Only then do writes look for heads
    (``collections.orphaned_member_cleanup``)."""
    has_large_hashes: bool = False
    """Whether one of them ever was a hash. Only then does a query for fields look for heads."""
    periods: tuple[Period, ...] = ()
    """When the grants began, and when earlier ones ended. See ``access_periods``."""

    @property
    def query(self) -> View | None:
        """The query of a view of either kind."""
        return self.view or self.materialized

    @property
    def check_option(self) -> str:
        """For a view: ``local``, ``cascaded``, or empty."""
        options = dict([one.split("=", 1) for one in self.tuning])
        return options.get("check_option", "")

    def with_query(self, query: View) -> Namespace:
        return replace(self, view=query) if self.view else replace(self, materialized=query)

    @cached_property
    def fields_by_name(self) -> dict[str, Field]:
        return {field.name: field for field in self.fields}

    @property
    def is_secret(self) -> bool:
        return SECRET in self.options

    @property
    def is_queue(self) -> bool:
        """Whether it stores the jobs of a queue. A view of a queue does not."""
        return self.query is None and all(name in self.fields_by_name for name in QUEUE_COLUMNS)

    @cached_property
    def retired_names(self) -> frozenset[str]:
        """Which of the names ``key`` and ``value`` a column has had, although none has it today."""
        earlier = [change.before for change in self.changes if change.before]
        earlier += [field for layout in self.layouts for field in layout.fields]
        had = RESERVED.intersection([*self.pair_names, *[field.name.lower() for field in earlier]])
        return had.difference([field.name.lower() for field in self.fields]) if had else had

    @cached_property
    def conversion(self) -> Conversion | None:
        """The conversion that gives the stored rows today's columns, or None if they have these."""
        steps = [change.step for change in dropwhile(lambda change: not change.keeps_rows, self.changes)]
        commits = {one.step.revision: Meta(one.time, one.user, one.comment) for one in self.changes if one.keeps_rows}
        return (
            Conversion([step for step in steps if step.old != step.new], self.version_times, commits) if steps else None
        )

    @property
    def version_times(self) -> dict[int, int]:
        """The time of each commit that added a default, or renamed or dropped a column, without writing the rows. The
        keys are the revisions."""
        counted = [one for one in self.changes if one.keeps_rows and (one.fill or one.before)]
        return {one.step.revision: one.time or UNCOMMITTED for one in counted}

    def scrubs(self, keep_us: int) -> list[Scrub]:
        """Return the orders to erase the dropped columns that stored rows may have, if history lasts ``keep_us``."""
        drops = {change.revision: change.time for change in self.changes if change.keeps_rows and not change.after}
        return [
            Scrub(revision, time + keep_us, conversion.stripped)
            for revision, time in drops.items()
            if (conversion := self.conversion and self.conversion.until(revision))
        ]

    @property
    def noun(self) -> str:
        """The word by which messages call it."""
        if self.materialized:
            return "materialized view"
        if self.view:
            return "view"
        return "table" if self.fields else "namespace"

    @property
    def item_noun(self) -> str:
        """The word by which messages call one of its pairs."""
        return "row" if self.fields else "pair"

    @property
    def primary_key(self) -> Constraint | None:
        return next((one for one in self.constraints if one.kind == PRIMARY_KEY), None)

    @property
    def has_integer_key(self) -> bool:
        """Whether each pair's key spells the value of the primary key, which is a single integer column."""
        key = self.enforced_by_keys
        if key is None or len(key.columns) != 1:
            return False
        from kvql.values.sql_types import named

        types = [named(one.type).name for one in self.fields if one.name == key.columns[0] and one.type]
        return types in (["int2"], ["int4"], ["int8"])

    @property
    def foreign_keys(self) -> list[Constraint]:
        return [one for one in self.constraints if one.kind == FOREIGN_KEY]

    @property
    def shown_indexes(self) -> list[Index]:
        return [index for index in self.indexes if index.constraint != FOREIGN_KEY]

    def index_of(self, constraint: Constraint) -> Index:
        return next(index for index in self.indexes if index.name == constraint.index_name)

    @property
    def enforced_by_keys(self) -> Constraint | None:
        """The primary key, if equal values of it give equal keys. Some types have several texts for one value."""
        key = self.primary_key if self.keyed else None
        if key is None or any(one.name in key.columns and _has_spellings(one) for one in self.fields):
            return None
        return key

    def unique_index(self, columns: Iterable[str]) -> Index | None:
        """Return a unique index of all rows that has exactly these columns, perhaps in another order."""
        paths = {(column,) for column in columns}
        return next((one for one in self.indexes if one.unique and not one.condition and set(one.paths) == paths), None)

    def storage_of(self, name: str) -> str:
        """Return the name under which the engine keeps the pairs of this namespace. ``name`` is the namespace's own
        name."""
        return self.storage or name

    def storages(self, storage: str) -> tuple[str, ...]:
        """Return its ``storage``, and that of its members if it has collections."""
        return (storage, members_storage(storage)) if self.has_collections else (storage,)

    def identity(self, name: str) -> tuple[str, int]:
        """Return what tells this namespace from all others, whichever name it has later."""
        return self.storage_of(name), self.since


class Quota(NamedTuple):
    """The limits of a namespace for its pairs and their bytes. None means no limit."""

    name: str
    max_keys: int | None
    max_bytes: int | None
    is_table: bool
    evicts: bool = False

    def allows(self, pairs: int, size: int) -> bool:
        return (self.max_keys is None or pairs <= self.max_keys) and (self.max_bytes is None or size <= self.max_bytes)


class Dropped(msgspec.Struct, frozen=True, omit_defaults=True):
    """The record of a dropped namespace. It can be restored until the time ``until`` (microseconds since 1970), and is
    then deleted."""

    namespace: Namespace
    until: int
    sequences: dict[str, Sequence] = {}
    """The sequences that its columns owned."""
    parents: dict[str, tuple[str, int]] = {}
    """The ``identity`` of each table that its foreign keys named, or that its query read."""


class Role(msgspec.Struct, frozen=True, omit_defaults=True):
    """The record of a role. Its users have all its rights."""

    perms: tuple[str, ...] = ()
    """``("ADMIN",)`` for administrators, otherwise empty."""
    id: int = 0
    """Distinguishes users or roles that had the same name one after the other, so that none gets the rights of an
    earlier one. It is 0 for the first, and otherwise the revision of the last commit before the user or role was
    created."""
    grants: tuple[Grant, ...] = ()
    """The rights on all namespaces (``GRANT … ON NAMESPACE *``)."""
    periods: tuple[Period, ...] = ()
    creates: bool = False
    """Whether it has CREATE on the schema ``public``."""


class OldPassword(msgspec.Struct, frozen=True, omit_defaults=True):
    """A password that RETAIN CURRENT PASSWORD has kept valid. The fields are those that it had in ``User``."""

    hash: str
    generation: int = 0
    login: str = ""


class User(msgspec.Struct, frozen=True, omit_defaults=True):
    """The record of a user, with the Argon2id hash of the password. The other fields are those of ``Role``."""

    hash: str
    perms: tuple[str, ...] = ()
    id: int = 0
    grants: tuple[Grant, ...] = ()
    roles: dict[str, int] = {}
    """The names of the user's roles, each with the id of the role."""
    generation: int = 0
    """A random number that changes with the password and with NOLOGIN. Access tokens contain it, and become invalid
    when it changes. It is 0 for users from old releases and from users.json."""
    login: str = ""
    """The login with which the user has set this password. This login stays valid. All other logins of the user have
    ended."""
    limits: dict[str, Any] = {}
    """The limits that ``ALTER USER u SET (…)`` has set."""
    can_login: bool = True
    suspensions: int = 0
    """How often the user was set to NOLOGIN. A refresh token from before the last time stays invalid after LOGIN."""
    periods: tuple[Period, ...] = ()
    memberships: tuple[Period, ...] = ()
    """When the user got each role, and when earlier memberships ended."""
    creates: bool | None = None
    """None for users from old releases and from users.json, who may create namespaces without a grant."""
    old: OldPassword | None = None

    def by_password(self) -> list[User]:
        """Return this record once for each valid password, with that password's hash, generation and login.

        A session remembers the generation of the password that it has used, so that it ends with that password.
        """
        if self.old is None:
            return [self]
        return [self, replace(self, hash=self.old.hash, generation=self.old.generation, login=self.old.login)]

    @property
    def is_admin(self) -> bool:
        """Whether the user is an administrator, not counting the user's roles."""
        return ADMIN in self.perms


BUILT_IN: Final = {GATEWAY: Role(id=-1)}
"""The roles that always exist, and that nobody can change. They are not stored, and no stored role has their ids."""

_UNCOMMITTED_MAX: Final = 64
_Record = TypeVar("_Record", Namespace, Dropped, Sequence, User, Role)
_DECODERS: Final[dict[type, Callable[[str], Any]]] = {
    kind: msgspec.json.Decoder(kind).decode for kind in (Namespace, Dropped, Sequence, User, Role)
}
"""They are made at once, because msgspec cannot resolve annotations while Python exits, as in a ``__del__``."""


def encode(record: Namespace | Dropped | Sequence | User | Role) -> Json:
    """Return the record of a user, role or namespace as a JSON value that can be stored."""
    if isinstance(record, Namespace):
        is_computed = any(field.sequence or field.generated for field in record.fields)
        constrained = bool(record.constraints or record.children or record.view or is_computed)
        record = replace(record, constrained=constrained)
    return Json(msgspec.json.format(msgspec.json.encode(record), indent=0).decode())


def decode(value: Any, kind: type[_Record], revision: int = 0, time: int = 0) -> _Record:
    """Return the user, role or namespace that a JSON value describes. If it was committed, use ``decode_entry``."""
    assert isinstance(value, Json)
    record = _DECODERS[kind](value.text)
    if kind is Namespace:
        record = _completed(record, revision, time)
    elif kind is Dropped:
        record = replace(record, namespace=_completed(record.namespace, revision, time))
    elif kind is not Sequence and revision:
        record = replace(record, periods=tuple([one.dated(revision, time) for one in record.periods]))
        if kind is User and record.memberships:
            record = replace(record, memberships=tuple([one.dated(revision, time) for one in record.memberships]))
    return cast("_Record", record)


def decode_entry(entry: Entry, kind: type[_Record]) -> _Record:
    """Return the record in an entry of the system namespace, with the revisions of its changes of columns."""
    return decode(entry.value, kind, entry.revision, entry.updated_at)


def _completed(record: Namespace, revision: int, time: int) -> Namespace:
    """Number the columns of a table of an earlier release, and date the changes that were committed with the record."""
    if record.fields and not record.last_number and record.view is None:
        fields = [replace(field, number=number) for number, field in enumerate(record.fields, 1)]
        record = replace(record, fields=tuple(fields), last_number=len(fields))
    if revision and record.changes and not record.changes[-1].revision:
        changes = [one if one.revision else replace(one, revision=revision, time=time) for one in record.changes]
        record = replace(record, changes=tuple(changes))
    if revision and record.periods:
        record = replace(record, periods=tuple([one.dated(revision, time) for one in record.periods]))
    return record


class Catalog:
    """Reads the records of users and namespaces from the store. Keeps them in memory until they change."""

    CACHE_MAX: Final = 10_000

    def __init__(self) -> None:
        self.ends: list[tuple[int, str]] = []
        """A heap of dropped namespaces: the time until which each can be restored, and the key of its record. Some may
        have been restored already."""
        self.owners: dict[str, str] = {}
        """The user who owns each storage (the engine's name for the pairs of a namespace), also if the namespace was
        dropped."""
        self.records: dict[str, Namespace] = {}
        """For each storage, the record from which the engine has got the limits of its history."""
        self.has_collections = False
        """Whether one of these records has had collections."""
        self.dropped_storages: dict[str, str] = {}
        """Maps the storage of each dropped namespace (the engine's name for its pairs) to the key of the namespace's
        record."""
        self.quotas: dict[str, Quota] = {}
        """Maps the storage of each namespace with the option ``max_keys`` or ``max_bytes`` to its limits."""
        self.caches: dict[str, Marks] = {}
        """Maps the storage of each namespace that evicts to the marks of its reads."""
        self._former_counts = Counter(hits=0, misses=0, evictions=0)
        """The counts of namespaces that no longer evict."""
        self.public: set[str] = set()
        """The names of all public namespaces. Some may have been dropped already."""
        self.read_lags: dict[str, float] = {}
        """Maps the name of each namespace with the option ``max_read_lag`` to that lag, in seconds."""
        self.newest = 0
        """The revision of the newest record that was ever read. So no right that a statement has used is newer."""
        self._decoded: Recent[str, tuple[int, Any]] = Recent(self.CACHE_MAX)
        self._uncommitted: Recent[str, tuple[object, Any]] = Recent(_UNCOMMITTED_MAX)
        """The last values that transactions have written and read, each with its record."""

    def follow_options(self, name: str, record: Namespace) -> None:
        """Remember the limits of a namespace that was created, changed or restored, and whether it is public."""
        storage, options = record.storage_of(name), record.options
        if EVICT in options:
            self.quotas.pop(storage, None)
            self._follow_cache(storage, options)
        else:
            self.forget_limits(storage)
        if MAX_KEYS in options or MAX_BYTES in options:
            self.quotas[storage] = Quota(
                name, options.get(MAX_KEYS), options.get(MAX_BYTES), bool(record.fields), EVICT in options
            )
        self.read_lags.pop(name, None)
        if options.get(MAX_READ_LAG):
            self.read_lags[name] = options[MAX_READ_LAG] / 1000
        self.public.discard(name)
        if PUBLIC in options:
            self.public.add(name)

    def _follow_cache(self, storage: str, options: dict[str, Any]) -> None:
        from kvql_server.catalog.cache_read_tracking import Marks

        marks = self.caches.setdefault(storage, Marks())
        marks.limit(options.get(MAX_KEYS, options.get(MAX_BYTES, 0) // PAIR_BYTES))

    def forget_limits(self, storage: str) -> None:
        self.quotas.pop(storage, None)
        if storage in self.caches:
            self._former_counts.update(self.caches.pop(storage).counts())

    def cache_counts(self) -> Counter[str]:
        """Return the hits, misses and evictions of all namespaces since this process opened the store."""
        total = self._former_counts.copy()
        for marks in self.caches.values():
            total.update(marks.counts())
        return total

    async def namespace(self, transaction: Transaction, name: str) -> Namespace | None:
        key = NAMESPACE + name
        return self._decode(key, await transaction.get(SYSTEM_NAMESPACE, key), Namespace)

    async def new(
        self, transaction: Transaction, name: str, owner: str, options: dict[str, Any], owner_id: int = 0
    ) -> Namespace:
        """Return the record for a new namespace. The caller must write it into the store."""
        is_taken = await transaction.get(SYSTEM_NAMESPACE, STORAGE + name) is not None
        # a table of a schema could be named like a random storage; and rights know a temporary table by its storage
        is_taken = is_taken or ("." in name and bool(re.search(r"\.[0-9a-f]{16}$", name) or is_temporary(name)))
        storage = f"{name}.{os.urandom(8).hex()}" if is_taken else ""
        return Namespace(owner, options, since=transaction.revision, storage=storage, owner_id=owner_id)

    async def since(self, transaction: Transaction, name: str) -> int:
        """Return the revision at which the history of this namespace begins; 0 if it does not exist. Older history
        belongs to earlier namespaces of the same name."""
        record = await self.namespace(transaction, name)
        return 0 if record is None else record.since + 1

    async def dropped(self, transaction: Transaction, name: str = "") -> AsyncIterator[tuple[str, Dropped]]:
        """Yield the records of dropped namespaces, each with its key. If several had the same name, the newest comes
        first.

        If ``name`` is given, yield only the namespaces with this name. The transaction can commit even if another
        request changes these records meanwhile.
        """
        prefix = f"{DROPPED}{name}/" if name else DROPPED
        async for page in transaction.look(SYSTEM_NAMESPACE, prefix, prefix_end(prefix), "reverse"):
            for key, entry in page:
                record = self._decode(key, entry, Dropped)
                if record is None or record.until <= transaction.store_time:
                    continue
                yield key, record

    async def sequence(self, transaction: Transaction, name: str) -> Sequence | None:
        key = SEQUENCES + name
        return self._decode(key, await transaction.get(SYSTEM_NAMESPACE, key), Sequence)

    async def sequences(self, transaction: Transaction) -> list[tuple[str, Sequence]]:
        return await self._all(transaction, SEQUENCES, Sequence)

    async def user(self, transaction: Transaction, name: str) -> User | None:
        key = USER + name
        return self._decode(key, await transaction.get(SYSTEM_NAMESPACE, key), User)

    async def role(self, transaction: Transaction, name: str) -> Role | None:
        key = ROLE + name
        return self._decode(key, await transaction.get(SYSTEM_NAMESPACE, key), Role)

    async def namespaces(self, transaction: Transaction) -> list[tuple[str, Namespace]]:
        """Return the names and records of all namespaces, sorted by name."""
        return await self._all(transaction, NAMESPACE, Namespace)

    async def all_dropped(self, transaction: Transaction) -> list[tuple[str, Dropped]]:
        """Return every dropped namespace as ("NAME/TIME", record), including those that can no longer be restored."""
        return await self._all(transaction, DROPPED, Dropped)

    async def names(
        self,
        transaction: Transaction,
        shown: Callable[[Namespace], bool],
        most: int,
        pause: Pause = at_once,
        prefix: str = "",
    ) -> list[str]:
        """Return at most ``most`` names of namespaces for whose records ``shown`` returns true. The transaction can
        commit even if another request changes these namespaces meanwhile."""
        out: list[str] = []
        async for page in transaction.look(SYSTEM_NAMESPACE, NAMESPACE + prefix, prefix_end(NAMESPACE + prefix)):
            await pause()
            for key, entry in page:
                record = self._decode(key, entry, Namespace)
                if record is not None and shown(record):
                    out.append(key[len(NAMESPACE) :])
            if len(out) >= most:
                break
        return out[:most]

    async def users(self, transaction: Transaction) -> list[tuple[str, User]]:
        return await self._all(transaction, USER, User)

    async def roles(self, transaction: Transaction) -> list[tuple[str, Role]]:
        return await self._all(transaction, ROLE, Role)

    async def _all(self, transaction: Transaction, prefix: str, kind: type[_Record]) -> list[tuple[str, _Record]]:
        out: list[tuple[str, _Record]] = []
        async for page in transaction.scan(SYSTEM_NAMESPACE, prefix, prefix_end(prefix)):
            for key, entry in page:
                record = self._decode(key, entry, kind)
                if record is not None:
                    out.append((key[len(prefix) :], record))
        return out

    def _decode(self, key: str, entry: Entry | None, kind: type[_Record]) -> _Record | None:
        if entry is None:
            return None
        revision = entry.revision
        known = self._decoded.get(key)
        if known is not None and known[0] == revision and revision > 0:
            record: _Record = known[1]
            return record
        if not revision and (own := self._uncommitted.get(key)) is not None and own[0] is entry.value:
            record = own[1]
            return record
        record = decode_entry(entry, kind)
        if revision > 0:
            self.newest = max(self.newest, revision)
            self._decoded[key] = (revision, record)
        else:
            self._uncommitted[key] = (entry.value, record)
        return record
