"""The positions of watches: a text that continues a watch exactly, or is refused."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

import kvql
from kvql.protocol.codec import decode_rows, with_checksum
from kvql.transport.fetching import position_after
from kvql.v1 import kvql_pb2 as pb
from tests.server.frontends.grpc.test_watch_wire import Watch, drop
from tests.server.support import Wire, put, refused
from tests.server.watching import Watched
from tests.servers import WAIT_S


def resumed(wire: Wire, position: str, text: str = "WATCH shop") -> Watch:
    return Watch(wire, pb.Request(text=pb.TextCommand(text=text), resume=position))


def events_after_each(wire: Wire, first: Watch, count: int, text: str) -> list[tuple[Any, ...]]:
    """Read ``count`` events, and continue in a new call after each of them, as a client without a parser does."""
    position, out = first.first.progress.position, []
    while len(out) < count:
        watch = resumed(wire, position, text)
        (row, *_) = watch.rows(1)
        watch.call.cancel()
        out.append(row)
        position = watch.responses[-1].progress.position if row[2] is None else position_after(position, row)
    return out


def test_a_text_continues_after_every_event(admin: Wire) -> None:
    """Also between the pairs of a commit, and between the INITIAL events."""
    admin.execute(put([("a", 1), ("b", 2), ("c", 3)]))
    text = "WATCH shop WHERE value <> 2 WITH INITIAL"
    first = Watch(admin, pb.Request(text=pb.TextCommand(text=text)))
    undisturbed = first.rows(3)
    admin.execute(put([("d", 4), ("e", 2), ("f", 6), ("g", 7)]))
    undisturbed += first.rows(3)
    assert [row[2] for row in undisturbed] == ["a", "c", None, "d", "f", "g"]
    assert events_after_each(admin, first, 6, text) == undisturbed
    first.call.cancel()


def test_each_message_of_the_first_load_has_a_position(admin: Wire) -> None:
    for at in range(0, 40, 10):
        admin.execute(put([(f"k{n:02}", "x" * 50_000) for n in range(at, at + 10)]))
    text = "WATCH shop WITH INITIAL"
    first = Watch(admin, pb.Request(text=pb.TextCommand(text=text)))
    first.rows(1)
    while not first.responses[-1].HasField("progress"):
        first.read()
    read = [row[2] for r in first.responses if r.HasField("rows") for row in decode_rows(r.rows)]
    first.call.cancel()
    rest = resumed(admin, first.responses[-1].progress.position, text)
    assert read + [row[2] for row in rest.rows(41 - len(read))] == [*(f"k{n:02}" for n in range(40)), None]
    rest.call.cancel()


def test_a_dropped_namespace_is_noticed(admin: Wire) -> None:
    admin.execute(put([("a", 1)]))
    position = Watch(admin, pb.Request(text=pb.TextCommand(text="WATCH shop"))).first.progress.position
    admin.execute(drop("shop"))
    assert refused(lambda: resumed(admin, position)).sqlstate == "3F000"
    admin.execute(put([("a", 2)]))
    assert refused(lambda: resumed(admin, position)).sqlstate == "3F000"


def failure(store: Watched, text: str, position: str) -> kvql.Error:
    with pytest.raises(kvql.Error) as caught:
        store.connection.watch(text, after=position)
    return caught.value


@pytest.mark.guarantee("watches")
@pytest.mark.long
def test_no_damage_leads_to_another_position() -> None:
    store = Watched(":memory:")
    store.run("PUT first 1")
    watch = store.connection.watch("WATCH main")
    server = watch.position
    store.run("PUT a1 1, a2 2, a3 3")
    assert watch.next(WAIT_S) is not None
    between = watch.position
    assert server is not None and between is not None
    assert json.loads(json.dumps(between)) == between and set(between) <= set("0123456789abcdef.")
    for position in (server, between):
        damaged = {position[:at] for at in range(len(position))} | {position[at:] for at in range(1, len(position))}
        for at, character in enumerate(position):
            damaged |= {position[:at] + other + position[at + 1 :] for other in "07af.Aé" if other != character}
        damaged |= {position.upper(), position + " ", position + position, position * 100}
        for text in damaged - {position}:
            error = failure(store, "WATCH main", text)
            assert error.sqlstate == "22023" and "invalid watch position" in error.message, text
    for forged in ("00", "90", "c0", "zz", "1.61", f"9.61.{between}", f"-1.61.{server}", f"{2**64}.61.{server}"):
        assert failure(store, "WATCH main", with_checksum(forged)).sqlstate == "22023", forged
    store.close()


@pytest.mark.guarantee("watches")
def test_a_position_belongs_to_one_namespace_and_store(tmp_path: Path) -> None:
    store, other = Watched(str(tmp_path / "one")), Watched(str(tmp_path / "other"))
    for one in (store, other):  # both namespaces begin at the same revision
        one.run("BEGIN")
        one.run("INSERT INTO shop VALUES ('a', 1)")
        one.run("INSERT INTO stock VALUES ('a', 1)")
        one.run("COMMIT")
    position = store.connection.watch("WATCH shop").position
    assert position is not None
    error = failure(store, "WATCH stock", position)
    assert error.sqlstate == "22023" and "namespace shop, not stock" in error.message
    assert failure(other, "WATCH shop", position).sqlstate == "72000"
    store.close()
    other.close()
