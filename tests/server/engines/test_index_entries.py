"""An index reuses the term of its last write, and takes many changes at once with the same outcome as singly."""

import random
from types import SimpleNamespace

import pytest
from kvql_server.engines.index_entries import END, Definition, Index


def test_successive_changes_of_a_row_compute_each_term_once():
    computed = []

    def term(key, value):
        computed.append(f"{key}{value}")
        return computed[-1]

    index = Index("main", Definition("i", False, term, "i", str), 0)
    one = SimpleNamespace(value=1)
    two = SimpleNamespace(value=2)
    changes = [("a", None, one), ("b", None, one), ("a", one, two), ("a", two, None)]
    for revision, change in enumerate(changes, 1):
        index.change(*change, revision)
    assert computed == ["a1", "b1", "a1", "a2"]
    assert index.entries.page("", None, 10) == ["b1\0b"]


@pytest.mark.parametrize("kind", ["plain", "unique", "several", "stored"])
def test_many_changes_have_the_same_effect_as_single_ones(kind):
    def term(key, value):
        if value == 0:
            return None
        return f"t{value}{END}u{value % 3}" if kind == "several" else f"t{value}"

    definition = Definition("i", kind == "unique", term, "i", str, has_several=kind == "several")
    together = Index("main", definition, 0)
    singly = Index("main", definition, 0)
    together.is_stored = singly.is_stored = kind == "stored"
    rng = random.Random(1)
    # a stored index has these pairs only in its files
    pairs = {f"k{n}": SimpleNamespace(value=n % 5) for n in range(30)} if kind == "stored" else {}
    for revision in range(1, 40):
        changes = []
        for key in rng.sample([f"k{n}" for n in range(30)], 10):
            old = pairs.get(key)
            pairs[key] = rng.choice([None, old, SimpleNamespace(value=rng.randrange(9))])
            changes.append((key, old, pairs[key]))
        assert together.change_many(changes, revision) == sum(singly.change(*one, revision) for one in changes)
        assert together.entries.page("", None, 100) == singly.entries.page("", None, 100)
        assert together.duplicates == singly.duplicates
        for earlier in range(revision):
            assert sorted(together.since(earlier)) == sorted(singly.since(earlier))
