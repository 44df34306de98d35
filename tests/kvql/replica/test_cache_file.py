"""With a cache file, a replica can start while its server is down, but never with somebody else's pairs."""

from __future__ import annotations

import os
import pickle
import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import pytest

import kvql
from tests.kvql.replica.parts import opened, outcome, wait_for_pairs
from tests.servers import Server, wait_until

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::kvql.ReplicaWarning")]
PAIRS = {"a": 1, "b": b"\xff", "c": {"d": [1.5, None]}, "e": Decimal("1.50"), "f": datetime(2030, 1, 2, tzinfo=UTC)}
DOWN = "OperationalError 08001"


@dataclass
class Limit:
    id: int
    value: int


@pytest.fixture
def own(tmp_path: Path) -> Iterator[Server]:
    server = Server(tmp_path, keeps_port=True).start()
    with opened(server, "shop", replica=False) as store:
        store.update(PAIRS)
    yield server
    server.stop()


def test_a_start_during_an_outage(own: Server, tmp_path: Path) -> None:
    file = tmp_path / "shop.cache"
    with own.connect("shop") as admin:
        admin.execute("GRANT READ ON NAMESPACE shop TO user")
        admin.execute("CREATE TABLE limits (id integer PRIMARY KEY, value integer)")
        admin.execute("INSERT INTO limits VALUES (1, 5)")
    with opened(own, "limits", replica=tmp_path / "limits.cache", type=Limit) as limits:
        rows = outcome(lambda: dict(limits))
    with opened(own, "shop", replica=file) as store:
        assert os.name != "posix" or file.stat().st_mode & 0o777 == 0o600
        store["a"] = 2
        store.set("soon", 1, ttl=3_600)
        store.set("sooner", 1, ttl=2)
        os.utime(file, (0, 0))
        wait_until(lambda: file.stat().st_mtime > 0)  # an idle replica keeps its file fresh
        pickled = pickle.dumps(store)
    own.stop()
    saved = PAIRS | {"a": 2, "soon": 1}

    with opened(own, "limits", replica=tmp_path / "limits.cache", type=Limit) as limits:
        assert outcome(lambda: dict(limits)) == rows
    with pickle.loads(pickled) as copy:  # noqa: S301 - the test's own pickle
        wait_for_pairs(copy, saved)
    assert outcome(lambda: opened(own, "shop", "user", replica=file)) == DOWN
    assert outcome(lambda: opened(own, "other", replica=file)) == DOWN
    assert outcome(lambda: opened(own, "shop", replica=tmp_path / "new.cache")) == DOWN
    content = file.read_bytes()
    for damaged in (content[:-9], content.replace(b"soon", b"noon"), b""):
        file.write_bytes(damaged)
        assert outcome(lambda: opened(own, "shop", replica=file)) == DOWN
    file.write_bytes(content)

    os.utime(file, (0, time.time() - 7_200))
    with pytest.raises(kvql.OperationalError) as raised:
        opened(own, "shop", replica=file, max_stale=600)
    assert "max_stale is 600 s" in str(raised.value.hint)
    with opened(own, "shop", replica=file) as store:
        with pytest.warns(kvql.ReplicaWarning, match="stale data"):
            assert repr(dict(store)) == repr(saved)
        assert store.age >= 7_200
        changes: list[kvql.Change] = []
        store.on_change(changes.append)
        own.start()
        with own.connect("shop") as admin:
            admin.execute("UPSERT a 3")
        wait_for_pairs(store, saved | {"a": 3})
        wait_until(lambda: any("a" in change.keys for change in changes))
        assert store.restores == 0


def test_refusals_and_wrong_paths(own: Server, tmp_path: Path) -> None:
    file = tmp_path / "shop.cache"
    with own.connect("shop") as admin:
        admin.execute("GRANT READ ON NAMESPACE shop TO user")
        opened(own, "shop", "user", replica=file).close()
        assert outcome(lambda: opened(own, "shop", "user", replica=file, password="a typo")).endswith("28P01")
        assert file.exists()
        admin.execute("ALTER USER user PASSWORD 'another password'")
        assert outcome(lambda: opened(own, "shop", "user", replica=file)).endswith("28P01")
        assert not file.exists()

    settings = tmp_path / "shop.yaml"
    settings.write_text("a: 1\n")
    assert outcome(lambda: opened(own, "shop", replica=settings)).endswith("22023")
    assert settings.read_text() == "a: 1\n"
    assert outcome(lambda: opened(own, "shop", replica=tmp_path / "missing" / "shop.cache")).endswith("58P01")


def test_an_unusable_file_is_explained(own: Server, tmp_path: Path) -> None:
    file = tmp_path / "shop.cache"
    opened(own, "shop", replica=file).close()
    own.stop()

    def hint(namespace: str = "shop") -> str:
        with pytest.raises(kvql.OperationalError) as failure:
            opened(own, namespace, replica=file)
        return failure.value.hint

    assert "was saved for a different server, user, namespace or prefix" in hint("other")
    file.write_bytes(file.read_bytes()[:-40])
    assert "is damaged" in hint()
    if os.name == "posix":
        file.chmod(0o666)
        assert "could have been written by another user" in hint()
    file.unlink()
    assert f"{file} does not exist" in hint()
