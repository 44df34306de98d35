"""Everything that the 0.8.0 client decides from the wording of a message. See ``kvql.protocol.phrases``.

With today's server, this checks that each phrase is intact. With today's client and the 0.8.0 server, it checks that
the client infers each reason.
"""

import subprocess
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import given
import pytest
from kvql_shell.commands import diff
from kvql_shell.render.messages import message
from kvql_shell.scripts import store_hints

import kvql
import kvql.client
from kvql import ast, errors

server = given.new_server(KVQL_SERVER_MAX_BYTES="8000000")
url = f"{server.url}/main"
login = {"password": given.PASSWORD, "ca": str(server.ca)}
con = server.connect("main", files=".")
client = kvql.client.connect(url, **login)


def failure(function, *arguments, **options):
    with pytest.raises(kvql.Error) as caught:
        function(*arguments, **options)
    return caught.value


def hint(statement):
    return failure(lambda: con.execute(statement).fetchall()).hint


def shell(*arguments, user="admin"):
    command = ["kvql", *arguments, url.replace("admin", user), *server.options]
    return subprocess.run(command, env=server.environment, capture_output=True, text=True).stderr


def rows_after_copy(table, count, note="", user="admin"):
    """Run a COPY that exceeds a limit, and return how many of its rows were stored."""
    rows = "".join(f"{number}\t{note}\n" for number in range(count))
    with server.connect("main", user, password=given.PASSWORD) as loader, suppress(kvql.OperationalError):
        loader.executescript(f"PRAGMA rules = postgres; COPY {table} FROM stdin;\n{rows}\\.\n")
    return con.execute(f"SELECT count(*) FROM {table}").fetchone()[0]


con.execute("""PUT apples {"n": 1, "tags": ["a"]}""")
con.execute("CREATE TABLE people (id int PRIMARY KEY, name text)")

# ABSENT_FIELD and DID_YOU_MEAN
with pytest.warns(kvql.MetadataWarning):
    con.execute("SELECT version FROM main").fetchall()
with kvql.open(url, type=dict, **login) as store, pytest.warns(kvql.DoubtWarning):
    list(store.find("colour = 1"))
assert "'nme'" not in hint('SELECT id FROM people WHERE name = "nme"')
assert "SELECT n FROM" in con.execute("SELECT RAW n FROM main").notices[0].hint

# KEY_EXISTS
Path("pairs.csv").write_text("key,value\napples,1\n")
assert "EXCLUDED.value" in hint("IMPORT FROM 'pairs.csv' INTO main")

# KEY_NOT_FOUND
con.execute("INSERT INTO fruit VALUES ('pears', 1)")


def hint_from_store(text):
    """The shell's modules are private, and this function was split in 0.10."""
    error = failure(client.run, text)
    if hasattr(store_hints, "fitted"):
        return store_hints.fitted(client, error, kvql.parse_statement(text), None)[0]
    return store_hints.hint(client, error, text)


assert "USE fruit" in hint_from_store("GET pears")

# ALREADY_EXISTS
with server.connect("main") as other:
    other.executescript("PRAGMA rules = postgres; CREATE UNIQUE INDEX by_name ON people (lower(name))")
_ = con.executescript("INSERT INTO people VALUES (1, 'a'); EXPORT people TO 'a.kvql'; IMPORT FROM 'a.kvql' INTO copied")
assert failure(con.execute, "INSERT INTO copied VALUES (2, 'A')").sqlstate == "23505"

# SKIPPING
statement = kvql.parse_statement("CREATE TABLE IF NOT EXISTS people AS SELECT 1 AS id")
assert message(statement, client.run(statement)) is None

# DID_NOT_EXIST, which \diff looks for at the prompt
earlier = datetime.now(UTC)
con.execute("CREATE NAMESPACE later")
assert diff._missing(client, ast.Name("later"), (ast.Column(("key",)), ast.Column(("value",))), earlier)

# NO_DECLARED_FIELDS
assert "tags" in hint("ALTER TABLE main DROP COLUMN tags")

# FOR_TYPE and TIME_FIELD
Path("days.csv").write_text("id,day\n1,01/02/2020\n2,03/04/2020\n")
assert "date_format" in hint("SELECT (day || 'x')::date FROM 'days.csv'")
assert "date_format" in hint("SELECT day, make_date(2020, 13, id) FROM 'days.csv'")

# names and SQL
assert "json_length" in hint("SELECT length(tags) FROM main")
assert "FROM main" in hint("SELECT n FROM `main`")
assert "key = 'apples'" in hint("SELECT n FROM apples")
assert "key = 'apples'" in hint("GET apples.n")
assert failure(con.execute, "SELECT (SELECT 1 FROM nowhere) FROM main").column == 23
con.execute("DROP NAMESPACE fruit")
assert "key = 'fruit'" not in hint("SELECT n FROM fruit")
Path("migrations").mkdir()
Path("migrations/1_rename.kvql").write_text("UPDATE people SET name = 'b' WHERE id = 1;")
assert "ERROR" not in shell("migrate", "migrations")
con.execute("UPDATE people SET name = 'c' WHERE id = 1")
assert "HINT: RESTORE REVISION" in shell("migrate", "--undo", "migrations")

# WOULD_EXCEED
con.execute(f"CREATE USER agent PASSWORD '{given.PASSWORD}'")
_ = con.executescript("CREATE TABLE limited (id int PRIMARY KEY, note text); GRANT WRITE ON NAMESPACE * TO agent")
con.execute("ALTER USER agent SET (max_changed_rows = 1)")
assert "each commit" in shell("--preview", "-c", "PUT a 1; PUT b 2", user="agent")

# as_quota: the rows are stored only if both the client and the server are 0.8.0
con.execute("ALTER USER agent SET (max_changed_rows = 2500)")
expected = 3000 if kvql.__version__ == con.server_version == "0.8.0" else 0
assert rows_after_copy("limited", 3000, user="agent") == expected

# NAMESPACE_HAS
_ = con.executescript("CREATE TABLE small (id int PRIMARY KEY, note text); ALTER NAMESPACE small SET (max_keys = 2500)")
assert rows_after_copy("small", 3000) == 0

# STORE_FULL
con.execute("CREATE TABLE large (id int PRIMARY KEY, note text)")
assert rows_after_copy("large", 10_000, "x" * 1000) == 0

# THROTTLED
assert any(errors.is_throttled(failure(server.connect, user="agent", password="wrong")) for _ in range(20))
client.close(), con.close()
