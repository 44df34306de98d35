"""Users see and change schemas and enums only within their rights."""

import psycopg
import pytest

from tests.server.frontends.postgres.port import connect


def code(connection, statement):
    with pytest.raises(psycopg.Error) as raised:
        connection.execute(statement)
    return raised.value.sqlstate


@pytest.fixture
def users(port):
    with connect(port, "user") as owner, connect(port, "other") as other:
        owner.execute("CREATE SCHEMA app; CREATE TYPE app.state AS ENUM ('a'); CREATE TABLE app.t (s app.state, n int)")
        yield owner, other


def test_usage_and_create(users):
    owner, other = users
    seen = "SELECT (SELECT count(*) FROM pg_namespace WHERE nspname = 'app'), count(*) FROM pg_enum"
    assert other.execute(seen).fetchone() == (0, 0)
    assert code(other, "CREATE TABLE app.u (a int)") == code(other, "DROP SCHEMA app") == "3F000"
    assert code(other, "SELECT 'a'::app.state") == "42704"
    assert code(other, "CREATE SCHEMA IF NOT EXISTS app") == "42501"
    owner.execute("GRANT USAGE ON SCHEMA app TO other")
    assert other.execute(seen).fetchone() == (1, 1)
    assert code(other, "SELECT * FROM app.t") == "42P01"
    for statement in (
        "CREATE SEQUENCE app.s",
        "DROP SCHEMA app CASCADE",
        "ALTER TYPE app.state ADD VALUE 'b'",
        "GRANT ALL ON SCHEMA app TO other",
    ):
        assert code(other, statement) == "42501"
    owner.execute("GRANT CREATE ON SCHEMA app TO other; GRANT SELECT ON ALL TABLES IN SCHEMA app TO other")
    other.execute("CREATE TABLE app.u AS SELECT * FROM app.t")
    assert code(other, "INSERT INTO app.t VALUES ('a')") == code(owner, "DROP SCHEMA app CASCADE") == "42501"
    owner.execute("REVOKE USAGE ON SCHEMA app FROM other")
    assert code(other, "SELECT * FROM app.t") == "42P01"
    assert code(other, "CREATE TABLE app.v (a int)") == "42501"


def test_the_owner_of_a_type_cannot_change_the_rows_of_others(users):
    owner, other = users
    owner.execute("GRANT READ ON NAMESPACE app.t TO other")
    other.execute("CREATE TABLE secret (n int, s app.state UNIQUE); INSERT INTO secret VALUES (1, 'a')")
    for statement in ("DROP TYPE app.state CASCADE", "ALTER TYPE app.state RENAME VALUE 'a' TO 'b'"):
        with pytest.raises(psycopg.errors.DependentObjectsStillExist, match="another user's or session's table"):
            owner.execute(statement)
    owner.execute("ALTER TYPE app.state ADD VALUE 'z' BEFORE 'a'")
    assert code(other, f"RESTORE REVISION {owner.execute('SHOW HISTORY').fetchone()[0]}") == "42501"
    other.execute("INSERT INTO secret VALUES (2, 'z')")
    assert other.execute("SELECT n FROM secret ORDER BY s").fetchall() == [(2,), (1,)]


def test_only_an_own_schema_matches_the_name_of_the_user(users, port):
    owner, other = users
    owner.execute("CREATE SCHEMA AUTHORIZATION CURRENT_USER; CREATE SCHEMA other; GRANT ALL ON SCHEMA other TO PUBLIC")
    with connect(port, "user") as later:
        found = [one.execute("SELECT current_schema()").fetchone()[0] for one in (owner, later, other)]
    assert found == ["user", "user", "public"]
    with connect(port) as admin:
        admin.execute("DROP TABLE app.t")
        with pytest.raises(psycopg.errors.DependentObjectsStillExist, match=r"because it owns type app\.state"):
            admin.execute('DROP USER "user"')


@pytest.mark.parametrize("made", ["TABLE app.layoffs (a int)", "SEQUENCE app.layoffs"])
@pytest.mark.parametrize("statement", ["ALTER SCHEMA app RENAME TO mine", "DROP SCHEMA app", "DROP SCHEMA app CASCADE"])
def test_the_owner_of_a_schema_learns_no_names_of_others(users, made, statement):
    owner, other = users
    owner.execute("GRANT CREATE ON SCHEMA app TO other")
    other.execute(f"CREATE {made}")
    with pytest.raises(psycopg.errors.InsufficientPrivilege) as raised:
        owner.execute(statement)
    assert "layoffs" not in str(raised.value)


def test_the_history_names_no_hidden_schema(users):
    owner, other = users

    def history(connection):
        return str(connection.execute("SHOW HISTORY OF shared").fetchall())

    owner.execute("CREATE TABLE shared (a text); GRANT READ ON NAMESPACE shared TO other")
    for statement in (
        "INSERT INTO shared VALUES ('a'::app.state::text)",
        "ALTER TABLE shared ADD s app.state",
        "ALTER TABLE shared DROP s",
        "ALTER TABLE shared SET SCHEMA app",
        "UPDATE app.shared SET a = 'b'",
        "ALTER TABLE app.shared SET SCHEMA public",
        "DELETE FROM shared WHERE shared.a = 'b'",
    ):
        owner.execute(statement)
    assert "::app.state" in history(owner)
    assert "app" not in history(other)
    assert "DELETE FROM shared" in history(other)
    owner.execute("GRANT USAGE ON SCHEMA app TO other")
    assert "::app.state" in history(other)
    owner.execute("REVOKE USAGE ON SCHEMA app FROM other")
    owner.execute("DROP SCHEMA app CASCADE")
    assert "app.state" not in history(other)
