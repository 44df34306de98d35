"""An ordinary state or setting of a Redis gives an error that names it, and leaves no statement half done."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import redis
from kvql_server.engines.foreign.redis.link import Address
from kvql_server.engines.foreign.redis.refusals import refusal

import kvql
from tests import needs
from tests.server.engines.foreign.redis_process import Redis
from tests.servers import wait_until
from tools.processes import free_ports

pytestmark = pytest.mark.long
Start = Callable[..., Redis]
PROGRAMS = pytest.mark.parametrize("program", ["redis-server", "valkey-server"])


def failure(connection: Any, statement: str) -> Any:
    with pytest.raises(kvql.Error) as failed:
        connection.execute(statement).fetchall()
    return failed.value


def as_user(server: Redis, rights: str, options: str = "", database: int = 0) -> Any:
    server.client().execute_command("ACL", "SETUSER", "ann", "reset", "on", ">secret", *rights.split())
    return kvql.connect(server.url(database, options).replace("//", "//ann:secret@"))


def _says(client: Any, word: str) -> bool:
    try:
        client.get("a")
    except redis.RedisError as e:
        return word in str(e).lower()
    return False


@PROGRAMS
def test_states(start: Start, program: str) -> None:
    server = start("--lua-time-limit", "1", program=program)
    client, [nobody], replicas = server.client(), free_ports(1), "CONFIG SET min-replicas-to-write"
    client.set("a", 1)
    with server.connect(0, "?write=yes") as connection:
        for command, statement, sqlstate, word, undo in (
            (f"{replicas} 1", "UPDATE a 2", "57P03", "NOREPLICAS", f"{replicas} 0"),
            ("CONFIG SET maxmemory 1", "UPDATE a 2", "53100", "OOM", "CONFIG SET maxmemory 0"),
            (f"REPLICAOF 127.0.0.1 {nobody}", "UPDATE a 2", "25006", "READONLY", "INFO"),
            ("CONFIG SET replica-serve-stale-data no", "SHOW DATA", "57P03", "MASTERDOWN", "INFO"),
            ("INFO", "GET a", "57P03", "MASTERDOWN", "REPLICAOF NO ONE"),
        ):  # fmt: skip
            client.execute_command(command)
            error = failure(connection, statement)
            assert (error.sqlstate, word in error.message) == (sqlstate, True), error
            client.execute_command(undo)
        with socket.create_connection(("127.0.0.1", server.port)) as other:
            other.sendall(b'EVAL "while true do end" 0\r\n')
            wait_until(lambda: _says(client, "busy"))
            assert {failure(connection, text).sqlstate for text in ("GET a", "PUT b 1", "COUNT")} == {"57P03"}
            for database in (0, 1):
                with pytest.raises(kvql.OperationalError, match="BUSY"):
                    server.connect(database)
            client.script_kill()
            other.recv(1)
        assert connection.execute("SHOW DATA").fetchall() == [("a", 1)]


def test_loading_and_a_failed_save(start: Start, tmp_path: Path) -> None:
    folder = tmp_path / "data"
    folder.mkdir()
    first = start("--dir", str(folder), "--save", "3600 1")
    client = first.client()
    client.mset({f"k{n}": "x" * 15 for n in range(20_000)})
    client.save()
    slow = ("--key-load-delay", "5000", "--loading-process-events-interval-bytes", "1024")
    loading = start("--dir", str(folder), *slow)
    with loading.connect(0, "?write=yes") as connection:
        for statement in ("GET k1", "SHOW DATA", "PUT b 1"):
            error = failure(connection, statement)
            assert (error.sqlstate, "LOADING" in error.message) == ("57P03", True), error
    (folder / "dump.rdb").unlink()
    folder.rmdir()
    client.bgsave()
    wait_until(lambda: client.info("persistence")["rdb_last_bgsave_status"] == "err")
    with first.connect(0, "?write=yes") as connection:
        error = failure(connection, "PUT b 1")
        assert (error.sqlstate, "MISCONF" in error.message) == ("53100", True), error


@PROGRAMS
def test_disabled_commands(start: Start, program: str) -> None:
    for names, statements in (
        (("EVAL", "MEMORY", "INFO"), ("UPDATE a 2", "SELECT key.size")),
        (("HSET", "WATCH"), ("UPDATE db0 SET n = 2",)),
    ):
        server = start(*[word for name in names for word in ("--rename-command", name, f"OLD{name}")], program=program)
        client = server.client()
        client.set("a", '{"n": 1}')
        client.hsetnx("h", "n", 1)
        with server.connect(0, "?write=yes") as connection:
            assert {failure(connection, statement).sqlstate for statement in statements} == {"0A000"}
            assert connection.execute("SELECT n").fetchall() == [(1,), (1,)]


def test_an_unknown_error_is_not_a_bug() -> None:
    error = refusal("redis", redis.ResponseError("BUSYKEY something new"))
    assert (error.sqlstate, error.message) == ("58000", "redis refused a command: BUSYKEY something new")


@pytest.mark.guarantee("external-redis")
@PROGRAMS
@pytest.mark.parametrize("rights", ["~* +@read +@string +eval", "%R~* %W~s* +@all"])
def test_a_refused_command_leaves_all_pairs_unchanged(start: Start, program: str, rights: str) -> None:
    server = start(program=program)
    client = server.client()
    client.mset({f"s{n}": '{"balance": 1}' for n in range(200)})
    client.hset("h", "balance", 1)
    with as_user(server, rights, "?write=yes") as connection:
        assert failure(connection, "UPDATE db0 SET balance = balance + 1").sqlstate == "42501"
        assert connection.execute("SELECT sum(balance)").fetchall() == [(201,)]


def test_an_update_keeps_the_times_to_live_of_fields(start: Start) -> None:
    server = start(program="valkey-server")
    client = server.client()
    client.hset("h", mapping={"otp": 111, "name": "Ann", "code": 1})
    client.hexpire("h", 300, "otp", "code")
    before = client.hpexpiretime("h", "otp", "name", "code")
    with server.connect(0, "?write=yes") as connection:
        connection.execute("UPDATE db0 SET otp = 222, name = 'Eve', new = 1")
    assert client.hmget("h", "otp", "name") == [b"222", b"Eve"]
    assert client.hpexpiretime("h", "otp", "name", "code", "new") == [*before, -1]


def test_a_user_without_info_finds_all_databases(start: Start) -> None:
    server = start("--databases", "40")
    for database in (1, 3, 39):
        server.client(database).set("a", database)
    with as_user(server, "~* +@read +select", database=1) as connection:
        assert connection.execute("GET a").fetchall() == [("a", 1)]
        assert [name for name, *_ in connection.execute("SHOW NAMESPACES")] == ["db1", "db3", "db39"]
        connection.execute("USE db3")
        assert connection.execute("GET a").fetchall() == [("a", 3)]


def test_a_sentinel_is_refused(tmp_path: Path) -> None:
    [port] = free_ports(1)
    (tmp_path / "sentinel.conf").write_text(f"port {port}\nbind 127.0.0.1\n", encoding="utf-8")
    command = [needs.program("redis-server", "on Debian: apt-get install redis-server"), "sentinel.conf", "--sentinel"]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert any("Sentinel ID" in line for line in process.stdout or ())
            with pytest.raises(kvql.NotSupportedError, match="is a Sentinel"):
                kvql.connect(f"redis://127.0.0.1:{port}")
        finally:
            process.kill()


def test_tls_checks_the_name_of_the_host(start: Start, tmp_path: Path) -> None:
    key, certificate, [port] = str(tmp_path / "key.pem"), str(tmp_path / "certificate.pem"), free_ports(1)
    openssl = needs.program("openssl", "on Debian: apt-get install openssl")
    make = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other.example"
    subprocess.run([openssl, *make.split(), "-keyout", key, "-out", certificate], check=True, capture_output=True)
    start("--tls-port", str(port), "--tls-cert-file", certificate, "--tls-key-file", key, "--tls-auth-clients", "no")
    url = f"rediss://127.0.0.1:{port}?ssl_ca_certs={certificate}"
    assert Address.parse(url).arguments["ssl_check_hostname"] is True  # the default of redis-py 5 is False
    for options in ("", "&ssl_check_hostname=true", "&ssl_no_such_option=1"):
        with pytest.raises(kvql.Error, match=r"mismatch|ssl_no_such_option") as failed:
            kvql.connect(url + options)
        assert failed.value.sqlstate == "08001"
    for options in ("&ssl_check_hostname=false", "&ssl_cert_reqs=none"):
        with kvql.connect(url + options) as connection:
            assert connection.execute("COUNT").fetchall() == [(0,)]
