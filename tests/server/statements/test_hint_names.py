"""A statement in a hint parses and refers to the intended object, whatever characters the names contain."""

import re
from itertools import product

import pytest

import kvql
from kvql import ast
from kvql.language.names import exact, in_quotes, sql_name, sql_table
from tests.fuzz.statements import grammar

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")

# Tables can't have quotes in their names, and users can't have white space. Only JSON fields can have line breaks.
TABLES = ["Order Items", "shop TO bob -- x", "where", "My Shop.Order Items", "My Shop.csv"]
USERS = ["a--b", 'say"hi"', "o'neil", "Ann", "to"]
COLUMNS = ["Order Date", 'a "b" -- c', "it's", "Order\nDate", "null"]
NAMES = list(zip(TABLES, USERS, COLUMNS, strict=True))

TABLE = "CREATE TABLE {t} (id int PRIMARY KEY, {c} text)"
DOCUMENTS = "CREATE TABLE {t}"
ROW = "INSERT INTO {t} (id) VALUES (1)"
# For each case: the statements, of which the last one gives the hint; the suggested statement's first word; the text
# that replaces "…" in it; and the names that it must contain.
CASES = {
    "max_keys": (f"{TABLE} WITH (max_keys = 1); {ROW}; INSERT INTO {{t}} (id) VALUES (2)", "ALTER", "5", "t"),
    "no history": (
        f"{TABLE} WITH (history = '0s'); {ROW}; TRUNCATE {{t}}; SELECT * FROM {{t}} AS OF REVISION :before",
        "ALTER", "", "t",
    ),
    "key rule": ("CREATE TABLE {t} WITH (keys = 'word'); INSERT INTO {t} VALUES ('a b', 1)", "ALTER", "", "t"),
    "keys in the way": (
        "CREATE TABLE {t} WITH (keys = 'text'); INSERT INTO {t} VALUES ('a b', 1); ALTER TABLE {t} SET (keys = 'word')",
        "SELECT", "", "t",
    ),
    "dropped": (f"{TABLE}; DROP TABLE {{t}}", "RESTORE", "", "t"),
    "read after drop": (f"{TABLE}; DROP TABLE {{t}}; SELECT * FROM {{t}}", "RESTORE", "", "t"),
    "not null": (f"{TABLE}; {ROW}; ALTER TABLE {{t}} ALTER COLUMN {{c}} SET NOT NULL", "UPDATE", "'x'", "tc"),
    "constraint's index": (
        "CREATE TABLE {t} (n int, CONSTRAINT {i} UNIQUE (n)); DROP INDEX {i} ON {t}", "ALTER", "", "ti",
    ),
    "unknown constraint": (f"{TABLE}; ALTER TABLE {{t}} DROP CONSTRAINT nothing", "DESCRIBE", "", "t"),
    "unknown index": (f"{TABLE}; DROP INDEX nothing ON {{t}}", "DESCRIBE", "", "t"),
    "no columns": (f"{DOCUMENTS}; ALTER TABLE {{t}} ADD COLUMN n int", "UPDATE", "1", "t"),
    "lost fields": (
        f"{DOCUMENTS}; INSERT INTO {{t}} VALUES ('a', :document); USE {{t}}; UPDATE a ({{f}} + 1)", "UPDATE", "", "tf",
    ),
    "materialized": (
        "CREATE MATERIALIZED VIEW {t} AS SELECT 1 AS n WITH NO DATA; SELECT * FROM {t}", "REFRESH", "", "t",
    ),
    "view": ("CREATE VIEW {t} AS SELECT 1 AS n; SHOW KEYS FROM {t}", "SELECT", "", "t"),
    "collection": (
        f"{DOCUMENTS}; USE {{t}}; PUSH jobs 1; UPDATE {{t}} SET size = 5 WHERE key = 'jobs'", "SELECT * FROM", "", "t",
    ),
}  # fmt: skip
EXPRESSION_CASES = {
    "retyping": (f"{TABLE}; ALTER TABLE {{t}} ALTER COLUMN {{c}} TYPE int", "add USING ", "c"),
    "ambiguous": (
        f"{TABLE}; CREATE TABLE other ({{c}} text); SELECT {{c}} FROM other, {{t}}", " or ", "c",
    ),
    "renamed": (f"{TABLE}; CREATE TABLE other ({{c}} text); SELECT other.{{c}} FROM other {{i}}", "use ", "ic"),
}  # fmt: skip
PROSE = re.compile(r"(; for | lists the ).*", re.DOTALL)


def hint_of(con, statement, parameters=None):
    try:
        return next(notice.hint for notice in con.execute(statement, parameters).notices if notice.hint)
    except kvql.Error as error:
        return error.hint


def names_in(tree):
    columns = [exact(part) for column in tree.find_all(ast.Column) for part in column.parts]
    return {*columns, *[name.text for name in tree.find_all(ast.Name)]}


def suggestion(hint, first_word, filler=""):
    text = PROSE.sub("", hint[hint.index(first_word) :]).replace("…", filler)
    [tree] = kvql.parse(text)
    assert kvql.parse(text, postgres=True) == (tree,), "the PostgreSQL port reads it differently"
    return tree


def run_case(con, script, table, column):
    """Run a script, and return the hint of its last statement and the names for its placeholders."""
    names = {"t": table, "f": column, "c": column.replace("\n", " "), "i": table.rpartition(".")[2] + " Key"}
    con.execute('CREATE SCHEMA "My Shop"')
    *setup, last = script.format(**{key: in_quotes(name) for key, name in names.items()}).split("; ")
    parameters = {"document": {column: 1, "other": 2}}
    for statement in setup:
        parameters["before"] = con.execute(statement, parameters).revision - 1
    return hint_of(con, last, parameters), names


@pytest.mark.guarantee("hints")
@pytest.mark.long
@pytest.mark.parametrize("case", CASES)
def test_statements(case):
    script, first_word, filler, wanted = CASES[case]
    for table, _, column in NAMES:
        with kvql.connect(":memory:", autocommit=True) as con:
            hint, names = run_case(con, script, table, column)
            if case == "lost fields":  # the first statement in its hint replaces the document
                hint = hint.partition("to change a field")[2]
            tree = suggestion(hint, first_word, filler)
            assert names_in(tree) >= {names[key] for key in wanted}, hint
            con.execute(tree)


@pytest.mark.long
@pytest.mark.parametrize("case", EXPRESSION_CASES)
def test_expressions(case):
    script, before, wanted = EXPRESSION_CASES[case]
    for table, _, column in NAMES:
        with kvql.connect(":memory:", autocommit=True) as con:
            hint, names = run_case(con, script, table, column)
            tree = kvql.parse_expression(PROSE.sub("", hint.partition(before)[2]))
            assert names_in(tree) >= {names[key] for key in wanted}, hint


@pytest.mark.guarantee("hints")
@pytest.mark.long
def test_privileges(server):
    with server.connect() as admin:
        admin.executescript("CREATE SCHEMA \"My Shop\"; CREATE USER bob PASSWORD 'four words, not a name'")
        for table, user, _ in NAMES:
            t, u = in_quotes(table), in_quotes(user)
            admin.executescript(f"""
                CREATE USER {u} PASSWORD 'four words, not a name'; CREATE TABLE {t} (n int);
                GRANT USAGE ON SCHEMA "My Shop" TO {u}; GRANT READ ON NAMESPACE {t} TO {u}
            """)
            with server.connect(user=user, password="four words, not a name") as con:
                for statement, expected in (
                    (f"INSERT INTO {t} VALUES (1)", ast.Grant(("WRITE",), ast.Name(table), ast.Name(user))),
                    (
                        'CREATE TABLE "My Shop".own (n int)',
                        ast.GrantSchema(("CREATE",), ast.Name("My Shop"), ast.Name(user)),
                    ),
                ):
                    grant = suggestion(hint_of(con, statement), "GRANT")
                    assert grant == expected
                    admin.execute(grant)
                    con.execute(statement)
            remaining = hint_of(admin, f"REVOKE READ ON NAMESPACE {t} FROM {u}")
            assert suggestion(remaining, "GRANT") == ast.Grant(("WRITE",), ast.Name(table), ast.Name(user))
            admin.executescript(f'DROP TABLE "My Shop".own; ALTER TABLE {t} OWNER TO {u}')
            handover = suggestion(hint_of(admin, f"DROP USER {u}"), "ALTER", "bob")
            assert handover == ast.AlterNamespace(ast.Name(table), owner=ast.Name("bob"))


@pytest.mark.long
def test_a_suggested_privilege_says_what_else_it_allows(server):
    with server.connect() as admin:
        admin.executescript("""
            CREATE USER agent PASSWORD 'four words, not a name'; CREATE TABLE log (n int);
            GRANT READ ON NAMESPACE log TO agent
        """)
    with server.connect(user="agent", password="four words, not a name") as con:
        for statement, right, warning in (
            ("INSERT INTO log VALUES (1)", "WRITE", "updates and deletes"),
            ("CREATE INDEX ON log (n)", "ADMIN", "dropping and granting"),
        ):
            hint = hint_of(con, statement)
            assert warning in hint
            assert suggestion(hint, "GRANT") == ast.Grant((right,), ast.Name("log"), ast.Name("agent"))


@pytest.mark.parametrize("name", [*TABLES[:3], *USERS, *COLUMNS])
def test_a_corrected_grant_keeps_its_names(name):
    with pytest.raises(kvql.ProgrammingError) as caught:
        kvql.parse(f"GRANT SELECT ON {in_quotes(name)} TO '{name.replace(chr(39), chr(39) * 2)}'")
    assert suggestion(caught.value.hint, "GRANT") == ast.Grant(("READ",), ast.Name(name), ast.Name(name))


@pytest.mark.parametrize(
    ("statement", "warning", "suggested"),
    [
        ("GRANT SELECT ON log TO USER agent", "", "READ"),
        ("GRANT SELECT, INSERT, UPDATE, DELETE ON log TO agent; GET a", "", "READ, WRITE"),
        ("GRANT INSERT ON log TO agent", "separate INSERT, UPDATE and DELETE privileges are not supported", "WRITE"),
        ("GRANT SELECT, INSERT, UPDATE ON log TO agent", "WRITE covers all three", "READ, WRITE"),
        ("REVOKE DELETE ON log FROM agent", "WRITE covers all three", "WRITE"),
        ("GRANT INSERT, UPDATE, DELETE ON log TO agent", "WRITE also covers reading", "WRITE"),
        ("GRANT TRUNCATE ON log TO agent", "ADMIN, which also lets the user", "ADMIN"),
        ("GRANT USAGE ON log TO agent", "READ covers reading", "READ"),
        ("GRANT ADMIN TO agent", "the whole store", "ADMIN"),
        ("GRANT SELECT ON log TO agent WHERE tenant = 7", "only condition", None),
        ("GRANT SELECT ON log TO agent TTL 1h", "nothing is allowed after the user name", "READ"),
        ("GRANT USAGE ON ALL SEQUENCES TO agent", "not to sequences", None),
        ("GRANT CREATE ON DATABASE log TO agent", "no databases", None),
    ],
)
def test_a_hint_says_if_it_grants_more_than_was_asked_for(statement, warning, suggested):
    with pytest.raises(kvql.ProgrammingError) as caught:
        kvql.parse(statement)
    hint = caught.value.hint
    assert warning in hint if warning else hint.startswith("use GRANT")
    offered = re.search(r"(?:GRANT|REVOKE) (.*) ON NAMESPACE", hint)
    assert (offered and offered[1]) == suggested


@pytest.mark.long
def test_every_keyword_of_the_grammar_as_a_name():
    patterns = [pattern.value for pattern in grammar().patterns.values()]
    words = {word.lower() for pattern in patterns for word in re.findall(r"(?<!\\)[A-Za-z_]{2,}", pattern)}
    tables = [
        "GRANT WRITE ON NAMESPACE {} TO ann", "ALTER NAMESPACE {} SET (a = 1)", "CREATE NAMESPACE {} WITH (a = 1)",
        "SELECT * FROM {} WHERE a", "SELECT * FROM MEMBERS OF {}", "UPDATE {} SET a = 1", "DELETE FROM {} WHERE a",
        "INSERT INTO {} VALUES (1)", "DESCRIBE {}", "RESTORE NAMESPACE {0} AS {0}", "REFRESH MATERIALIZED VIEW {}",
        "ALTER TABLE {} DROP CONSTRAINT c", "EXPORT {} TO 'f'", "USE {}", "ALTER TYPE {} OWNER TO a",
    ]  # fmt: skip
    others = [
        "GRANT READ ON NAMESPACE t TO {}", "ALTER USER {} SET (a = 1)", "GRANT CREATE ON SCHEMA {} TO ann",
        "UPDATE t SET {0} = 1 WHERE {0} IS NULL", "ALTER TABLE t DROP COLUMN {}", "ALTER TABLE t DROP CONSTRAINT {}",
        "SELECT 1 FROM t AS {}", "WITH {} AS (SELECT 1) SELECT 1", "ALTER SCHEMA {} OWNER TO a",
    ]  # fmt: skip
    misread = set()
    for quote, templates in ((sql_table, tables), (sql_name, others)):
        for word, template in product(words, templates):
            try:
                if kvql.parse(template.format(quote(word))) != kvql.parse(template.format(in_quotes(word))):
                    misread.add(word)
            except kvql.Error:
                misread.add(word)
    assert len(words) > 200
    assert not misread, sorted(misread)


@pytest.mark.parametrize(
    ("spelling", "meaning"),
    [
        ("GRANT SELECT ON log TO agent;", "GRANT READ ON NAMESPACE log TO agent"),
        ("revoke select on table app.log from agent", "REVOKE READ ON NAMESPACE app.log FROM agent"),
        ("GRANT SELECT ON table TO agent", "GRANT READ ON NAMESPACE table TO agent"),
        ("CREATE USER ann WITH PASSWORD 'p'", "CREATE USER ann PASSWORD 'p'"),
        ("ALTER USER ann WITH PASSWORD 'p'", "ALTER USER ann PASSWORD 'p'"),
    ],
)
def test_the_spellings_of_postgresql_that_need_no_hint(spelling: str, meaning: str) -> None:
    assert kvql.parse(spelling) == kvql.parse(meaning)
