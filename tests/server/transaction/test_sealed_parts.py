"""A commit appends the parts that its transaction has sealed, unless they are out of date."""

import random
import time
from collections import Counter

import pytest
import time_machine
from kvql_server.engines import write_blocks
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.hashtable.frame_cache import Frames
from kvql_server.engines.hashtable.lsm import bulk, columns, writer
from kvql_server.engines.json_field_columns import changed_members
from kvql_server.request.context import Call
from kvql_server.statements.write.updates.assignments import Assignments
from kvql_server.system import temporary, uptime
from kvql_server.tools.verify.check_store import examine
from kvql_server.transaction import write_set

import kvql
from tests.repetitions import enough
from tests.soak.column_statements import Statements
from tests.soak.columns import answer, without
from tests.spilling import spill_early

SCHEMA = """
CREATE TABLE t (id int PRIMARY KEY, n int CHECK (n < 5000), price numeric(6, 2), note text, tags jsonb, at timestamptz);
CREATE INDEX ON t (n);
INSERT INTO t SELECT i, i % 7, i / 8.0, CASE WHEN i % 3 > 0 THEN 'é, "' || i END FROM generate_series(1000, 1599) i;
INSERT INTO docs SELECT 'k' || i, json_build_object('n', i, 't', 'x', 'in', json_build_object('p', i))
FROM generate_series(1000, 1599) i
"""
STATE = "SELECT key, value::text, key.version, key.revision, key.expires_at IS NULL FROM {} ORDER BY key"


@pytest.fixture
def seen(monkeypatch):
    """Make parts tiny, and count what happens to them."""
    counts = Counter()

    def counted(function, yes, no):
        def noted(*arguments):
            result = function(*arguments)
            counts[yes if result else no] += 1
            return result

        return noted

    spill_early(monkeypatch, 3000)
    monkeypatch.setattr(write_blocks, "BLOCK_BYTES", 700)
    for name, size in {"PART_PAIRS": 100, "COLUMN_PAIRS": 8}.items():
        monkeypatch.setattr(writer, name, size)
    monkeypatch.setattr(Frames, "pairs_min", 0)
    monkeypatch.setattr(bulk._Namespace, "_append", counted(bulk._Namespace._append, "appended", "rebuilt"))
    monkeypatch.setattr(columns, "rewrite", counted(columns.rewrite, "copied", "parsed"))
    monkeypatch.setattr(Assignments, "_apply_columns", counted(Assignments._apply_columns, "vectors", "rows"))
    return counts


@pytest.fixture
def con(tmp_path, seen):
    with kvql.connect(tmp_path, autocommit=True) as made:
        made.executescript(SCHEMA)
        assert seen["appended"] >= 6
        seen.clear()
        yield made
    assert not examine(OsReader(), str(tmp_path)).findings


def test_an_update_and_its_undo_copy_the_other_columns(con, seen):
    before = con.execute("SELECT value::text FROM t").fetchall()
    revision = con.execute("UPDATE t SET price = price + 1").revision
    assert seen.pop("vectors")
    assert seen == {"appended": 6, "copied": 6}
    seen.clear()
    con.execute(f"RESTORE REVISION {revision}")
    assert seen == {"appended": 6, "copied": 6}
    assert con.execute("SELECT value::text FROM t").fetchall() == before


def test_a_deletion_is_sealed_with_its_index_entries(con, seen):
    assert con.execute("DELETE FROM t WHERE id % 2 = 0").rowcount == 300
    assert seen == {"appended": 3}
    assert con.execute("SELECT count(*) FROM t WHERE n = 3").fetchall() == [(43,)]


def test_only_the_part_with_a_later_write_is_sealed_again(con, seen):
    con.executescript("BEGIN; UPDATE t SET n = n + 1; UPDATE t SET n = 99 WHERE id = 1250")
    con.executescript("SAVEPOINT s; DELETE FROM t WHERE id > 1100; ROLLBACK TO s; COMMIT")
    assert (seen["appended"], seen["rebuilt"]) == (5, 0)
    assert con.execute("SELECT id, key.version FROM t WHERE n = 99").fetchall() == [(1250, 2)]
    assert con.execute("SELECT count(*), min(key.version) FROM t").fetchall() == [(600, 2)]


@pytest.mark.guarantee("consistent-results")
def test_parts_are_sealed_again_after_another_commit(con, seen, tmp_path):
    con.executescript("BEGIN; INSERT INTO t (id, n) SELECT i, 77 FROM generate_series(2000, 2299) i")
    with kvql.connect(tmp_path, autocommit=True) as other:
        other.execute("INSERT INTO t (id, n, at) VALUES (5, 77, now()) TTL 1h")
    con.execute("COMMIT")
    assert seen["rebuilt"] == 3
    assert con.execute("SELECT count(*) FROM t WHERE n = 77").fetchall() == [(301,)]


@pytest.mark.skipif(not uptime.boot(), reason="this system cannot detect a reboot")
def test_new_keys_are_sealed_again_if_they_replace_hidden_pairs(tmp_path, seen):
    """After a pause of the machine, statements don't see expired pairs, but the layers still have them."""
    insert = "INSERT INTO t (key, n) SELECT 'k' || i, {} FROM generate_series(1000, 1299) i"
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.execute("CREATE TABLE t (n int)")
        con.execute(insert.format(1))
        con.execute("UPDATE t SET key.ttl = 1h")
    with time_machine.travel(time.time() + 8 * 3600), kvql.connect(tmp_path, autocommit=True) as con:
        seen.clear()
        con.execute(insert.format(2))
        assert con.execute("SELECT count(*), min(n) FROM t").fetchall() == [(300, 2)]
    assert not examine(OsReader(), str(tmp_path)).findings
    assert seen["rebuilt"] == 3


def test_an_update_is_sealed_again_if_its_old_pairs_have_changed(con, seen, tmp_path, monkeypatch):
    """The engine must not rely on guards for this, because it also accepts blind writes."""
    con.executescript("BEGIN; UPDATE t SET n = 77")
    monkeypatch.setattr("kvql_server.engines.hashtable.commit_validation.Guards.broken", lambda *_: None)
    with kvql.connect(tmp_path, autocommit=True) as other:
        other.execute("UPDATE t SET n = 88 WHERE id = 1250")
    con.execute("COMMIT")
    assert con.execute("SELECT n, key.version FROM t WHERE id = 1250").fetchall() == [(77, 3)]
    assert not con.execute("SELECT id FROM t WHERE n = 88").fetchall()
    assert seen["rebuilt"] == 6


def test_a_row_that_a_cascade_writes_again_counts_once(con):
    con.execute("CREATE TABLE tree (id int PRIMARY KEY, up int REFERENCES tree ON UPDATE CASCADE ON DELETE CASCADE)")
    con.execute("INSERT INTO tree SELECT i, nullif(i / 2, 0) FROM generate_series(1, 400) i")
    [changes] = con.execute("UPDATE tree SET id = id + 1000").changes
    assert (changes.inserted, changes.updated, changes.deleted) == (0, 400, 0)
    [changes] = con.execute("DELETE FROM tree WHERE id % 2 = 1").changes
    assert (changes.inserted, changes.updated, changes.deleted) == (0, 0, 400)


def test_the_writes_stay_in_memory_if_the_first_batch_finds_no_room(con, seen, monkeypatch):
    monkeypatch.setenv("TMPDIR", "/nonexistent")
    assert con.execute("UPDATE t SET n = n + 1").rowcount == 600
    assert not seen["appended"]
    assert con.execute("SELECT sum(n) - sum(id % 7) FROM t").fetchall() == [(600,)]


def test_a_quota_for_less_than_one_spill_does_not_fail_a_statement(con, seen, monkeypatch):
    monkeypatch.setattr(write_set, "SPILL_BYTES", 100_000)
    quota = temporary.Quota(40_000)
    monkeypatch.setattr(Call, "temporary_file", lambda _: temporary.TemporaryFile(quota))
    assert con.execute("UPDATE t SET n = n + 1").rowcount == 600
    assert con.execute("SELECT sum(n) - sum(id % 7) FROM t").fetchall() == [(600,)]


def test_little_temporary_space_only_ends_the_sealing(con, seen, monkeypatch):
    monkeypatch.setattr(temporary.TemporaryFile, "has_room_for", lambda _, size: size < 400_000)
    assert con.execute("UPDATE t SET n = n + 1").rowcount == 600
    assert 0 < seen["appended"] < 6
    assert con.execute("SELECT sum(n) - sum(id % 7) FROM t").fetchall() == [(600,)]


ASSIGNMENTS = """
t SET n = n + 1
t SET n = n * 1000
t SET n = 10 / (id - 1400)
t SET n = price, price = price * 1.0371
t SET price = price + 0.005
t SET price = price * 100
t SET note = note || '!', n = coalesce(n, 0) + 1
t SET note = 'x' || note WHERE n > 2
t SET note = n
t SET n = '12', note = NULL
t SET n = note
t SET tags = json_build_object('a', n)
t SET tags = '[1]'
t SET tags = NULL
t SET at = '2024-01-02'
t SET n = CASE WHEN note IS NULL THEN NULL ELSE length(note) END
t SET id = id + 600
docs SET n = n / 8
docs SET n = n / 8.0, t = t || 'z'
docs SET n = t + 1
docs SET t = n * 1e30
docs SET "in" = "in" || 'x'
docs SET "in" = '{"p": 1}'
docs SET "in" = n
docs SET "in".p = n + 1, p = 2
docs SET t = "in"
docs SET tt = 1
docs SET t = nn
docs SET t = '2024-01-02'::timestamptz
docs SET n = NULL
docs SET n = n + 1, key.ttl = 1h
""".strip().splitlines()


def outcomes(folder, texts):
    found = []
    with kvql.connect(folder, autocommit=True) as con:
        con.executescript(SCHEMA)
        for text in texts:
            table = text.split()[0]
            con.execute("BEGIN")
            try:
                cursor = con.execute(f"UPDATE {text}")
                found.append((cursor.changes, cursor.notices, con.execute(STATE.format(table)).fetchall()))
            except kvql.Error as e:
                found.append(str(e))
            con.execute("ROLLBACK")
    return dict(zip(texts, found, strict=True))


@pytest.mark.guarantee("consistent-results")
@pytest.mark.filterwarnings("ignore")
def test_set_on_vectors_has_the_values_errors_and_notices_of_single_rows(tmp_path, request):
    expected = outcomes(tmp_path / "rows", ASSIGNMENTS)
    seen = request.getfixturevalue("seen")
    for text, found in outcomes(tmp_path / "vectors", ASSIGNMENTS).items():
        assert found == expected[text], text
    assert seen["vectors"] >= 8


@pytest.mark.long
@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("seed", range(enough(1, soak=20)))
def test_random_assignments_on_vectors(tmp_path, seen, seed):
    def outcome(text):
        con.execute("BEGIN")
        found = answer(con, text), answer(con, STATE.format("t"))
        con.execute("ROLLBACK")
        return found

    choices = random.Random(seed)
    statements = Statements(choices)
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript("CREATE NAMESPACE t; USE t")
        documents = [statements.document(seed % 3 // 2 * 0.02) for _ in range(60)]
        con.executemany("UPSERT ? ?", [(f"k{at}", one) for at, one in enumerate(documents)])
        # members are only set in place if no number in the page has an exponent
        con.execute("UPDATE t SET f = round(f, 3) WHERE json_typeof(f) = 'number'")
        for _ in range(150):
            target = choices.choice([*"ab" * 6, "c", "at", "d", "d.n", "tags", "new"])
            text = f"UPDATE t SET {target} = {statements['any']} WHERE a IS NOT MISSING AND b IS NOT MISSING"
            with without():
                expected = outcome(text)
            assert outcome(text) == expected, text
    assert seen["vectors"] > 10


def test_changed_members_never_overlooks_a_difference():
    choices = random.Random(3)
    members = ["1", "2", '"a"', '"\\"n\\": 1"', '"{"', "null", '{"n": 1}', '{"n": 2}', '[{"n": 1}]', "[1]"]
    found = 0
    for _ in range(3000):
        names = choices.sample(["n", "m", 'x\\"n'], choices.randint(1, 3))
        kinds = choices.sample(members, 3)
        olds = [{name: choices.choice(kinds) for name in names} for _ in range(choices.randint(1, 12))]
        news = [old | {"n": choices.choice(kinds)} for old in olds]
        choices.choice(news)[choices.choice(names)] = choices.choice(kinds)
        texts = [
            ["{" + ", ".join([f'"{name}": {text}' for name, text in row.items()]) + "}" for row in rows]
            for rows in (olds, news)
        ]
        if (changed := changed_members(*texts)) is not None:
            found += 1
            lines = {name: column.decode().splitlines() for name, column in changed.items()}
            assert news == [old | {name: lines[name][at] for name in lines} for at, old in enumerate(olds)]
    assert found > 100
