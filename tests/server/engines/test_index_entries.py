"""An index reuses the term of its last write, but only for the same key and value."""

from types import SimpleNamespace

from kvql_server.engines.index_entries import Definition, Index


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
