"""Generate ``statement-classes.md``, which lists the syntax tree classes that each statement can produce."""

from __future__ import annotations

from typing import Final

import kvql
from kvql import ast
from tools.reference.pages import HEAD, paragraph
from tools.reference.statements import Page, Statement

VARIANTS: Final = {
    "alter_namespace": ("ALTER NAMESPACE t SET (history = '1h')", "ALTER NAMESPACE t RENAME TO u"),
    "drop_namespace": ("DROP NAMESPACE t", "DROP NAMESPACE t CASCADE"),
    "describe": ("DESCRIBE t", "DESCRIBE 'sales.csv'"),
    "drop_index": ("DROP INDEX i ON t", "DROP INDEX i"),
    "alter_table": (
        "ALTER TABLE t ADD COLUMN c text",
        "ALTER TABLE t OWNER TO ann",
        "ALTER TABLE t ADD COLUMN c text UNIQUE",
        "ALTER TABLE t DROP COLUMN c",
    ),
    "drop_table": ("DROP TABLE t", "DROP TABLE t CASCADE", "DROP TABLE t, u", "DROP VIEW v"),
    "create_temporary": (
        "CREATE TEMPORARY TABLE t (c text)",
        "CREATE TEMPORARY VIEW v AS SELECT 1",
        "CREATE TEMPORARY SEQUENCE s",
    ),
    "grant": ("GRANT READ ON NAMESPACE t TO ann", "GRANT clerks TO ann"),
    "revoke": ("REVOKE READ ON NAMESPACE t FROM ann", "REVOKE clerks FROM ann"),
    "pragma": ("PRAGMA foreign_keys = OFF", "PRAGMA rules = postgres"),
}
"""Examples for the grammar rules that can produce several classes. The parser supplies the class of each example.

A test generates statements from every rule of the grammar, and fails if one of them has a class that isn't listed.
"""
_SOURCES: Final = (
    "SELECT * FROM a",
    "SELECT * FROM a LEFT JOIN b ON a.id = b.id",
    "SELECT * FROM a JOIN b USING (id)",
    "SELECT * FROM a RIGHT JOIN b ON a.id = b.id",
    "SELECT * FROM a, b",
    "SELECT * FROM (SELECT 1) AS x",
    "SELECT * FROM a AS x (n)",
    "SELECT * FROM a TABLESAMPLE SYSTEM (10)",
    "SELECT * FROM generate_series(1, 3)",
    "SELECT * FROM 'sales.csv'",
    "SELECT id FROM a UNION SELECT id FROM b",
    "VALUES (1), (2)",
    "SUMMARIZE a",
)


def classes_of(statement: Statement) -> list[type]:
    """Return the classes that the grammar rule of a statement can produce."""
    variants = [type(kvql.parse_statement(text)) for text in VARIANTS.get(statement.rule, ())]
    return list(dict.fromkeys([*variants, *statement.nodes]))


def page(pages: list[Page]) -> str:
    statements = [(one.file, statement) for one in pages for statement in one.statements]
    return "\n".join(
        [
            HEAD + "# Statement classes\n",
            paragraph(
                "This page lists the classes in `kvql.ast` that [the parser](syntax-trees.md) can return for each "
                "statement. A linter or rewriter has to handle all the classes of the statements that it looks for."
            ),
            _table("Statement", "Classes", [_statement_row(file, statement) for file, statement in statements]),
            "## Statements with several classes\n",
            paragraph("For these statements, the class depends on which clauses you use."),
            _table("Example", "Class", [_example_row(text) for texts in VARIANTS.values() for text in texts]),
            "## The source of a query\n",
            paragraph(
                "Every query is a `Select`, and its `source` is None for a plain SELECT without FROM. "
                "If a FROM clause only "
                "joins tables with `JOIN … ON` or `LEFT JOIN … ON`, it is a single `Source` with `joins`. Call its "
                "`in_full()` method to get the equivalent `Joined`."
            ),
            _table("Example", "Class of `source`", [_source_row(text) for text in _SOURCES]),
            paragraph(
                "For `Combined`, `Values` and `Summary`, the parser adds a `Select` with a `Star` that isn't in the "
                "text. It also adds one for `FROM a` without SELECT, and for `a AS x (n)`. The `span` of such a star "
                "covers the whole query or table, while that of a written `*` starts with this character."
            ),
        ]
    )


def _statement_row(file: str, statement: Statement) -> tuple[str, str]:
    names = [f"`{one.__name__}`" for one in classes_of(statement)]
    return f"[{statement.title}]({file}#{statement.rule})", ", ".join(names)


def _example_row(text: str) -> tuple[str, str]:
    return f"`{text}`", f"`{type(kvql.parse_statement(text)).__name__}`"


def _source_row(text: str) -> tuple[str, str]:
    query = kvql.parse_statement(text)
    assert isinstance(query, ast.Select)
    return f"`{text}`", f"`{type(query.source).__name__}`"


def _table(left: str, right: str, rows: list[tuple[str, str]]) -> str:
    return f"| {left} | {right} |\n|---|---|\n" + "".join(f"| {first} | {second} |\n" for first, second in rows)
