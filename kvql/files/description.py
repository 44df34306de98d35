"""Describe a namespace with the rows of DESCRIBE, which tell IMPORT, EXPORT and ``kvql copy`` how to treat its rows.

To create a table again, use ``kvql.files.definitions`` instead.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from kvql import ast
from kvql.files.host import Session
from kvql.language.dialects import BY_STORED_NAME
from kvql.language.names import KEY, RESERVED, VALUE
from kvql.language.namespace_options import CARRIED_OPTIONS
from kvql.values.limits import LARGE_VALUE_BYTES_MAX


@dataclass(frozen=True, slots=True)
class Description:
    """The texts that DESCRIBE shows, by the names of their rows. The header of an old export has the same."""

    options: dict[str, str] = field(default_factory=dict)
    """Those of ``CARRIED_OPTIONS`` that are set."""
    fields: dict[str, str] = field(default_factory=dict)
    """The type of each column, followed by NOT NULL and its default."""
    indexes: dict[str, str] = field(default_factory=dict)
    constraints: dict[str, str] = field(default_factory=dict)
    generated: dict[str, str] = field(default_factory=dict)
    sequences: dict[str, str] = field(default_factory=dict)
    """The sequence of each column that has one, followed by its options."""
    comments: dict[str, str] = field(default_factory=dict)
    """The comment on each column. That on the table has an empty name."""
    keyed: bool = False
    """Whether the key of each pair is computed from the primary key."""
    enums: dict[str, list[str]] = field(default_factory=dict)
    declared: dict[str, tuple[str, str]] = field(default_factory=dict)
    """The dialect and the exact text of parts such as ``index by_name``, ``column tag`` or ``view``."""
    view: str = ""
    """The query, if this is a view."""
    view_options: dict[str, str] = field(default_factory=dict)
    materialized: str = ""
    """The query, if this is a materialized view. Its rows are exported like those of a table."""
    has_data: bool = True
    """False for a materialized view after WITH NO DATA."""
    readers: tuple[str, ...] = ()
    """The views that read it."""
    has_collections: bool = False
    """Whether some of its keys may be collections."""
    readable_prefixes: tuple[str, ...] = field(default=("",), compare=False, repr=False)
    """The user can only read the keys that start with one of these."""

    @classmethod
    def of_namespace(cls, session: Session, name: ast.Name, source: str | None = None) -> Description:
        """Run DESCRIBE. ``source`` is the text of the user's statement, in which an error can mark the name."""
        rows = list(session.run(ast.Describe(name, as_declared=True), source=source).rows)

        def texts(kind: str) -> dict[str, str]:
            return {row[1] or "": row[2] for row in rows if row[0] == kind}

        settings = texts("setting")
        defaults = {column: f" DEFAULT {text}" for column, text in texts("default").items()}
        dialects = [row for row in rows if row[0] in BY_STORED_NAME]
        materialized = texts("materialized view")
        return cls(
            options={option: text for option, text in settings.items() if option in CARRIED_OPTIONS},
            fields={column: text + defaults.get(column, "") for column, text in texts("field").items()},
            indexes=texts("index"),
            constraints=texts("constraint"),
            generated=texts("generated"),
            sequences=texts("sequence"),
            comments=texts("comment"),
            keyed=bool(texts("key")),
            enums={enum: _labels(text) for enum, text in texts("enum").items()},
            declared={part: (dialect, text) for dialect, part, text in dialects if part},
            view="".join(texts("view").values()),
            view_options=texts("view option"),
            materialized="".join(materialized.values()),
            has_data="no data" not in materialized,
            readers=tuple(texts("read by")),
            has_collections=bool(texts("collections")),
            readable_prefixes=tuple(texts("readable prefix")) or ("",),
        )

    @property
    def hides_pair(self) -> bool:
        """Whether the table has a column called ``key`` or ``value``."""
        return not RESERVED.isdisjoint(map(str.lower, self.fields))

    @property
    def is_constrained_table(self) -> bool:
        """Whether it has columns and constraints. A namespace of documents can have constraints too."""
        return bool(self.fields and self.constraints)

    @property
    def has_rules(self) -> bool:
        """Whether it has more than columns, indexes and options, so that only a KVQL store can hold it."""
        return bool(self.constraints or self.generated or self.sequences or self.comments or self.keyed)

    @property
    def nullable(self) -> frozenset[str]:
        """The columns that are not NOT NULL."""
        return frozenset(
            name for name, kind in self.fields.items() if " NOT NULL" not in kind.partition(" DEFAULT ")[0]
        )

    @property
    def defaulted(self) -> frozenset[str]:
        """The columns that have a default, also from a sequence."""
        return frozenset(name for name, kind in self.fields.items() if " DEFAULT " in kind).union(self.sequences)

    @property
    def json_columns(self) -> list[str]:
        """The columns of the types json and jsonb."""
        return [name for name, kind in self.fields.items() if kind.split(" ")[0].lower() in ("json", "jsonb")]

    @property
    def pair(self) -> tuple[ast.Column, ast.Column]:
        """The key and the value of a pair. If a column hides them, they are ``key.key`` and ``key.value``."""
        before = (KEY,) * self.hides_pair
        return ast.Column((*before, KEY)), ast.Column((*before, VALUE))

    @property
    def large_value_bytes(self) -> int | None:
        """The option ``max_value_bytes``, if it is set. A file can have any text there."""
        if "max_value_bytes" not in self.options:
            return None
        size = option_value(self.options["max_value_bytes"])
        return LARGE_VALUE_BYTES_MAX if isinstance(size, str) else min(size, LARGE_VALUE_BYTES_MAX)


def option_value(text: str) -> int | bool | str:
    """Return the value of a namespace option for the text that DESCRIBE shows."""
    if text == "true":
        return True
    return int(text) if re.fullmatch("[0-9]{1,18}", text) else text


def _labels(text: str) -> list[str]:
    from kvql.files.definitions.steps import only

    return [label.value for label in only(f"CREATE TYPE t AS ENUM ({text})").labels]


def views_of(session: Session, kinds: Iterable[str] = ("view",)) -> list[str]:
    """Return the views that the user may read. A foreign store has none."""
    rows: Iterable[Any] = () if session.foreign is not None else session.run("SHOW TABLES").rows
    return [name for name, kind, _ in rows if kind in kinds]
