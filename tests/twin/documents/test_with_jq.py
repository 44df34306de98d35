"""Generated queries and edits of nested documents give what jq gives."""

from __future__ import annotations

from collections import Counter

import pytest
from kvql_server.statements.write.updates import document_edits

from tests.repetitions import enough
from tests.twin.documents import scenes
from tests.twin.roads.roads import ROADS

pytestmark = pytest.mark.long
_ALWAYS = ("prepared", "executemany, server", "columns", "members, prepared", "members, MongoDB", "prepared, port")


def test_the_roads_answer_as_jq_does():
    roads = sorted(ROADS, key=lambda road: road.name not in _ALWAYS)[: enough(len(_ALWAYS), soak=len(ROADS))]
    counts = Counter()
    found = [one for road in roads for one in scenes.search(0, road, enough(8, soak=12), counts)]
    assert not found, "\n\n".join(found)
    assert counts["only KVQL refuses"] < counts["statements"] // 10


def test_a_removal_that_is_left_out_is_found(monkeypatch):
    remove = document_edits._remove
    monkeypatch.setattr(document_edits, "_remove", lambda found: remove(found[1:]))
    assert any("REMOVE" in one and "jq:" in one for one in scenes.search(0, ROADS[0], 8, Counter()))
