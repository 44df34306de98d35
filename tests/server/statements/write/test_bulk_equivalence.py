"""Random bulk statements have the same results on the bulk path as through the log (``tests.soak.bulk``)."""

import pytest

from tests.repetitions import enough
from tests.soak.bulk import compare, compare_script

USUAL_STAGES = {"encoded batches", "bulk commits", "appended parts"}
ALL_STAGES = USUAL_STAGES | {"pages set on vectors", "copied columns", "parts sealed again"}
SCHEMA = [
    "CREATE TABLE orders (id int PRIMARY KEY, n int, total numeric, note text, tags jsonb)",
    "CREATE INDEX ON orders (n)",
]
INSERT = """INSERT INTO orders SELECT i, i % 9, i / 4.0, 'é, "' || i % 30 FROM generate_series({0}, {0} + 149) i"""
CHANGES = {
    "insert": INSERT.format(2000),
    "update": "UPDATE orders SET n = n + 1 WHERE id > 1000",
    "delete": "DELETE FROM orders WHERE id % 3 > 0 AND id > 1000",
}


@pytest.mark.parametrize("seed", [1, 2])
def test_a_few_statements(tmp_path, seed):
    assert compare(tmp_path, seed, rounds=3).keys() >= USUAL_STAGES


@pytest.mark.guarantee("consistent-results")
@pytest.mark.long
def test_bulk_commits_store_what_small_ones_do(tmp_path):
    stages = set()
    for seed in range(6, 6 + enough(2, soak=12)):
        (tmp_path / str(seed)).mkdir()
        stages.update(compare(tmp_path / str(seed), seed))
    assert stages == ALL_STAGES


@pytest.mark.guarantee("consistent-results")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(3, 3 + enough(1, soak=8)))
def test_on_a_server(tmp_path, seed):
    assert compare(tmp_path, seed, is_served=True).keys() >= USUAL_STAGES


@pytest.mark.long
@pytest.mark.parametrize("change", CHANGES)
def test_another_process_commits_after_the_parts_are_sealed(tmp_path, change):
    script = [["prepare", []]]
    for other in (
        "CREATE INDEX ON orders (note)",
        "UPDATE orders SET n = 3 WHERE id = 1000",
        "PURGE FROM orders WHERE id = 1000",
        "PURGE FROM orders WHERE id = 1001",
    ):
        script += [
            ["prepare", ["DROP TABLE IF EXISTS orders", *SCHEMA, INSERT.format(1000)]],
            ["run", "BEGIN ISOLATION LEVEL REPEATABLE READ"],
            ["run", CHANGES[change]],
            ["run_elsewhere", other],
            ["run", "COMMIT"],
            ["look", ["orders"]],
        ]
    assert compare_script(tmp_path, script)["parts sealed again"]


def test_new_rows_replace_expired_ones_that_are_still_stored(tmp_path, monkeypatch):
    monkeypatch.setattr("kvql_server.engines.hashtable.HashTableEngine.expire_due", lambda _: False)
    script = [
        ["prepare", [*SCHEMA, INSERT.format(1000)]],
        ["run", "UPDATE orders SET key.ttl = 100ms"],
        ["wait", 0.1],
        ["run", INSERT.format(1000)],
        ["run", "UPDATE orders SET n = n + 1"],
        ["read", "orders"],
    ]
    assert compare_script(tmp_path, script)["bulk commits"] >= 4
