"""Members can be removed from a collection that has filled its disk, its store or its namespace."""

from __future__ import annotations

import random
import sys

import pytest

import kvql
from tests.server.engines.hashtable.lsm import small_disk
from tests.server.engines.hashtable.lsm.small_disk import SmallDisk
from tests.servers import Server, wait_until

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("without_syncs")]

DISK_BYTES = 24 << 20
ADDITIONS = {
    "list": "PUSH q ?",
    "set": "INSERT INTO MEMBERS OF t (key, key.type, member) VALUES ('q', 'SET', ?)",
    "zset": "INSERT INTO MEMBERS OF t (key, score, member) VALUES ('q', 1, ?)",
    "hash": "INSERT INTO MEMBERS OF t (key, key.type, value, member) VALUES ('q', 'HASH', 1, ?)",
    "stream": "INSERT INTO MEMBERS OF t (key, key.type, value) VALUES ('q', 'STREAM', json_build_object('a', ?))",
}
REMOVAL = "DELETE FROM MEMBERS OF t WHERE key = 'q' AND member = ? RETURNING value"


def fill(con, kind, sqlstate):
    """Add members until even a small one is refused, and return their texts."""
    rng = random.Random(0)
    added = []
    for size in (25_000, 1000, 10):
        with pytest.raises(kvql.Error, match=sqlstate):
            while True:
                text = rng.randbytes(size).hex()
                con.execute(ADDITIONS[kind], [text])
                added.append(text)
    return added


def remove_some(con):
    members = con.execute("SELECT member FROM MEMBERS OF t").fetchall()
    for member in members[:10]:
        assert con.execute(REMOVAL, member).rowcount == 1
    assert con.execute("SELECT member FROM MEMBERS OF t").fetchall() == members[10:]


def accepts_more(con):
    try:
        con.execute("PUSH q ?", ["x" * 500_000])
    except kvql.OperationalError:
        return False
    return True


def drain(con, sqlstate):
    for text in fill(con, "list", sqlstate):
        assert con.execute("POP q").fetchall() == [("q", text)]
    assert con.execute("POP q").fetchall() == []
    wait_until(lambda: accepts_more(con))


@pytest.mark.parametrize("kind", ADDITIONS)
def test_members_leave_a_full_disk(kind, tmp_path, monkeypatch):
    SmallDisk(tmp_path, 4 << 20, monkeypatch.setattr)
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript("CREATE NAMESPACE t; USE t")
        fill(con, kind, "53100")
        remove_some(con)


def test_a_program_drains_a_full_disk(tmp_path, monkeypatch):
    SmallDisk(tmp_path, DISK_BYTES, monkeypatch.setattr)
    with kvql.connect(tmp_path, autocommit=True) as con:
        drain(con, "53100")


def test_a_server_drains_a_full_disk(tmp_path):
    prefix = (sys.executable, "-m", small_disk.__name__, str(tmp_path / "data"), str(DISK_BYTES))
    server = Server(tmp_path, prefix=prefix).start()
    try:
        with server.connect("t") as con:
            drain(con, "53100")
    finally:
        server.stop()


@pytest.mark.parametrize("quota", ["NULL", "'2MB'"])
def test_members_leave_at_max_bytes(quota, tmp_path, monkeypatch):
    monkeypatch.setenv("KVQL_SERVER_MAX_BYTES", "4000000")
    server = Server(tmp_path).start()
    try:
        with server.connect("t") as con:
            con.execute(f"CREATE NAMESPACE t WITH (max_bytes = {quota})")
            drain(con, "53400")
            for kind in ADDITIONS:
                con.execute("DELETE q")
                fill(con, kind, "53400")
                remove_some(con)
    finally:
        server.stop()
