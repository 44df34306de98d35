"""Reserved sessions, the time limits of users and sessions, sleeping waiters, and the totals of statements."""

import asyncio
import math
import time
from contextlib import ExitStack, closing

import psycopg
import pytest
import redis
from kvql_server.request import lock_modes, locks
from kvql_server.request.running_request import Work
from kvql_server.system import statement_totals
from kvql_server.system.figures import Figures

import kvql
from tests.server.frontends.postgres.port import connect, started
from tests.servers import PASSWORDS, wait_until

IDLE = "idle_in_transaction_session_timeout"
NAME = (lock_modes.ROW, "t", "1")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    file = tmp_path_factory.mktemp("settings") / "kvql.toml"
    file.write_text("statement_timeout_s = 2\ntransaction_idle_s = 1\nsessions_max = 4\nsessions_reserved = 2")
    with started("--config", str(file), "--redis", "localhost:0") as made:
        yield made


def value(connection, statement):
    return connection.execute(statement).fetchone()[0]


def code(connection, statement):
    with pytest.raises((psycopg.Error, kvql.Error)) as raised:
        connection.execute(statement).fetchall()
    return raised.value.sqlstate


def warnings_of(connection):
    found = []
    connection.add_notice_handler(lambda notice: found.append((notice.severity, notice.message_primary)))
    return found


@pytest.mark.long
def test_a_longer_limit_holds_for_an_administrator(server):
    with connect(server) as admin:
        warnings = warnings_of(admin)
        assert (value(admin, "SHOW statement_timeout"), value(admin, f"SHOW {IDLE}")) == ("2s", "1s")
        admin.execute(f"SET statement_timeout = 0; SET {IDLE} = '1h'")
        assert (value(admin, "SHOW statement_timeout"), value(admin, f"SHOW {IDLE}")) == ("0", "1h")
        with admin.transaction():
            admin.execute("SELECT pg_sleep(2.2)")
            time.sleep(2.2)  # the pause itself is under test
            admin.execute("SELECT 1")
        admin.execute("RESET statement_timeout")
        assert value(admin, "SELECT setting FROM pg_settings WHERE name = 'statement_timeout'") == "2000"
        assert warnings == []


@pytest.mark.long
def test_another_user_is_warned_and_shown_the_limit_that_holds(server):
    with connect(server, "user", options="-c statement_timeout=1h") as user:
        warnings = warnings_of(user)
        assert value(user, "SHOW statement_timeout") == "2s"
        user.execute("SET statement_timeout = '1s'")
        assert (value(user, "SHOW statement_timeout"), warnings) == ("1s", [])
        user.execute(f"SET {IDLE} = 0")
        assert value(user, "SELECT set_config('statement_timeout', '10min', false)") == "2s"
        assert warnings == [
            ("WARNING", f"{IDLE} remains 1s, which is the limit for user user"),
            ("WARNING", "statement_timeout remains 2s, which is the limit for user user"),
        ]
        assert code(user, "SELECT pg_sleep(30)") == "57014"
        assert code(user, "ALTER USER \"user\" SET (statement_timeout = '1h')") == "42501"


@pytest.mark.long
def test_the_limits_of_a_user_hold_on_all_ports(server):
    with connect(server) as admin:
        admin.execute(f"ALTER USER other SET (statement_timeout = '700ms', {IDLE} = 0)")
    with connect(server, "other") as by_postgres, server.connect("n", "other") as by_grpc:
        assert value(by_postgres, f"SHOW {IDLE}") == "0"
        assert value(by_grpc, "SELECT current_setting('statement_timeout')") == "700ms"
        assert code(by_postgres, "SELECT pg_sleep(1.5)") == code(by_grpc, "SELECT pg_sleep(1.5)") == "57014"
        by_redis = redis.Redis(port=server.redis_port, username="other", password=PASSWORDS["other"])
        with closing(by_redis), pytest.raises(redis.ResponseError, match=r"57014|timeout"):
            by_redis.execute_command("KVQL", "SELECT pg_sleep(1.5)")
        with connect(server) as admin:
            admin.execute("ALTER USER other SET (statement_timeout = '10min')")
        wait_until(lambda: value(by_postgres, "SHOW statement_timeout") == "10min")
        with by_grpc.transaction():
            by_grpc.execute("PUT a 1")
            by_postgres.execute("SELECT pg_sleep(2.2)")
        assert value(by_grpc, "SELECT count(*) FROM n") == 1


@pytest.mark.long
def test_the_limits_of_a_user_are_set_and_listed_as_in_postgres(server):
    listed = "SELECT rolconfig FROM pg_roles WHERE rolname = 'reports'"
    with connect(server) as admin:
        admin.execute("CREATE USER reports PASSWORD 'a long made-up password'")
        for change, limits in (
            ("ROLE reports SET statement_timeout = '10min'", ["statement_timeout=10min"]),
            ("USER reports SET statement_timeout TO 1500", ["statement_timeout=1500ms"]),
            ("USER reports SET (statement_timeout = '30000')", ["statement_timeout=30s"]),
            ("ROLE reports RESET statement_timeout", None),
            (f"ROLE reports SET {IDLE} = 0", [f"{IDLE}=0"]),
            (f"ROLE reports SET {IDLE} TO DEFAULT", None),
            ("USER reports SET statements_per_second = 5", ["statements_per_second=5"]),
        ):
            admin.execute(f"ALTER {change}")
            assert value(admin, listed) == limits, change
        assert value(admin, "SELECT useconfig FROM pg_user WHERE usename = 'reports'") == limits
        assert code(admin, "ALTER ROLE reports SET statement_timeout = -1") == "22023"
        assert code(admin, "ALTER ROLE reports SET statement_timeout '1s'") == "42601"
        with connect(server, "user") as user:
            assert code(user, 'ALTER ROLE "user" SET statement_timeout = 0') == "42501"
            assert user.execute(listed).fetchall() == []
        admin.execute("DROP USER reports")


@pytest.mark.long
def test_a_setting_of_the_server_is_not_taken_for_an_unknown_name(server):
    with connect(server) as admin, pytest.raises(psycopg.errors.UndefinedObject, match="SHOW SETTINGS"):
        admin.execute("SHOW sessions_max")


@pytest.mark.long
def test_administrators_get_in_when_all_sessions_are_used(server):
    with connect(server) as admin, ExitStack() as stack:
        admin.execute("CREATE ROLE operators; GRANT ADMIN ON NAMESPACE * TO operators; GRANT operators TO other")
        wait_until(lambda: len(admin.execute("SHOW SESSIONS").fetchall()) == 1)
        for _ in range(3):
            stack.enter_context(connect(server, "user"))
        with pytest.raises(psycopg.OperationalError, match=r"too many sessions on this server \(the limit is 4\)"):
            connect(server, "user")
        assert value(stack.enter_context(server.connect()), "SELECT 1") == 1
        stack.enter_context(connect(server, "other"))
        with pytest.raises(psycopg.OperationalError, match=r"too many sessions on this server \(the limit is 6\)"):
            connect(server)
        admin.execute("DROP ROLE operators")


@pytest.mark.long
def test_statements_are_added_up_by_their_shape(server):
    totals = "SELECT usename, query, calls FROM pg_stat_statements WHERE query NOT LIKE '%pg_stat%' ORDER BY 1, 2"
    with connect(server) as admin, connect(server, "user") as user, server.connect("s", "user") as by_grpc:
        user.execute("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, '')")
        admin.execute("SELECT pg_stat_statements_reset()")
        for number in range(20):
            user.execute(f"UPDATE t SET v = 'secret{number}' WHERE id = 1")
            user.execute("SELECT v FROM t WHERE id = %s", [number])
            by_grpc.execute("SELECT v FROM t WHERE id = ?", [number]).fetchall()
            by_grpc.execute("UPSERT secret ?", [number])
        for seconds in (0.1, 0.2):
            admin.execute(f"SELECT pg_sleep({seconds})")
        own = [
            ("user", "SELECT v FROM t WHERE id = ?", 40),
            ("user", "UPDATE t SET v = ? WHERE id = ?", 20),
            ("user", "UPSERT /* s */", 20),
        ]
        assert user.execute(totals).fetchall() == own
        assert admin.execute(totals).fetchall() == [("admin", "SELECT pg_sleep(?)", 2), *own]
        assert value(admin, "SELECT total_exec_time FROM pg_stat_statements WHERE query LIKE '%sleep(?)'") >= 300
        assert code(user, "SELECT pg_stat_statements_reset()") == "42501"


@pytest.mark.long
def test_lists_of_any_length_have_one_shape(server):
    with connect(server) as admin:
        admin.execute("CREATE EXTENSION IF NOT EXISTS pg_stat_statements; CREATE TABLE listed (id int PRIMARY KEY)")
        for length in (2, 3, 30, 300):
            values = ", ".join(map(str, range(length)))
            admin.execute(f"SELECT id FROM listed WHERE id IN ({values})")
        found = admin.execute("SELECT query, calls FROM pg_stat_statements WHERE query LIKE '%FROM listed%' ORDER BY 1")
        assert found.fetchall() == [("SELECT id FROM listed WHERE id IN (?, …)", 4)]


@pytest.mark.long
def test_a_shape_that_sessions_share_follows_the_table_that_each_sees(server):
    with connect(server) as one, connect(server) as other:
        one.execute(f"SET {IDLE} = 0")  # a busy machine can pause this test for longer than the server's limit
        one.execute("CREATE TABLE shared (id int PRIMARY KEY); INSERT INTO shared VALUES (1)")
        with one.transaction(force_rollback=True):
            one.execute("ALTER TABLE shared ADD v int DEFAULT 7")
            for number in range(10):
                assert one.execute(f"SELECT * FROM shared WHERE id > -{number + 1}").fetchall() == [(1, 7)]
        for number in range(10):
            assert other.execute(f"SELECT * FROM shared WHERE id > -{number + 20}").fetchall() == [(1,)]
        one.execute("CREATE TEMP TABLE shared (id int); INSERT INTO shared VALUES (2)")
        assert one.execute("SELECT * FROM shared WHERE id > -99").fetchall() == [(2,)]


def test_the_shapes_with_least_time_are_forgotten(monkeypatch):
    monkeypatch.setattr(statement_totals, "SHAPES_MAX", 10)
    totals = statement_totals.Totals()
    for number in range(11):
        totals.find("ann", f"shape {number}", number).add(abs(number - 4))
    assert [total.shape for total in totals.by_shape.values()] == [f"shape {n}" for n in range(11) if n != 4]
    assert ("ann", 4) not in totals.by_key


@pytest.mark.parametrize("is_firm", [True, False])
def test_waiters_sleep_until_they_are_woken(monkeypatch, is_firm):
    sleepers = []
    sleep = locks.Wait.sleep
    monkeypatch.setattr(locks.Wait, "sleep", lambda wait, *rest: sleepers.append(wait.locker) or sleep(wait, *rest))

    async def run():
        table = locks.LockTable(Figures(), 0.01, lambda _: 0)
        holder, *others = [locks.Locker(table, None) for _ in range(21)]
        holder.try_take(NAME, lock_modes.WRITE, is_firm=is_firm)
        works = [Work(math.inf) for _ in others]
        tasks = [
            asyncio.create_task(one.take(NAME, lock_modes.WRITE, work, is_firm=True))
            for one, work in zip(others, works, strict=True)
        ]
        await asyncio.sleep(0.15)  # the pause itself is under test
        # only the first one looks whether the holder of advice has become idle
        assert [sleepers.count(one) for one in others[not is_firm :]] == [1] * (19 + is_firm)
        works[-1].cancel()
        with pytest.raises(kvql.Error, match="cancel"):
            await tasks.pop()
        if is_firm:
            holder.release()
        else:
            holder.idle_since_s = time.monotonic()
        for one, task in zip(others, tasks, strict=False):
            await asyncio.wait_for(task, 20)
            one.release()
        assert max(map(sleepers.count, others[1:])) <= 2

    asyncio.run(run())
