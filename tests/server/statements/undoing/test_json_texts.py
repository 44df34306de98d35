"""ON CONFLICT MERGE repairs a field of JSON that is stored as text, and leaves the rest of the text as it is."""

import json
import random
from contextlib import closing

import pytest

from kvql.values import quote
from tests.repetitions import enough
from tests.server.statements.undoing.twins import Store, findings_of

SETUP = "CREATE TABLE t (id int PRIMARY KEY, body text, brief varchar(30)); INSERT INTO t (id) VALUES (1)"
PLACES = {
    "value": ("UPSERT k {}", "SELECT value FROM main WHERE key = 'k'"),
    "column": ("UPDATE t SET body = {}", "SELECT body FROM t"),
    "field": ("UPDATE main SET a.body = {} WHERE key = 'doc'", "SELECT a.body FROM main WHERE key = 'doc'"),
    "item": ("UPDATE MEMBERS OF main SET value = {}", "SELECT value FROM MEMBERS OF main"),
}


@pytest.fixture
def store():
    with closing(Store(script=f'{SETUP}; PUT doc {{"a": {{}}}}; PUSH jobs 1')) as made:
        yield made


def merged(store, place, before, wrong, *later):
    """Write each text in turn, and undo the wrong one. Return the text that results, and the report."""
    write, read = PLACES[place]
    store(write.format(quote(before)))
    undo = store.release(["!" + write.format(quote(wrong)), *[write.format(quote(text)) for text in later]])
    notices = findings_of(store.first.result(f"{undo} ON CONFLICT MERGE"))
    [[text]] = store(read)
    return text, "\n".join([one.message for one in notices])


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize(
    ("before", "wrong", "later", "expected"),
    [
        ('{"plan":"pro","n":1}', '{"plan":"none","n":1}', '{"plan":"none","n":2}', '{"plan":"pro","n":2}'),
        (
            r'{"v": {"name": "Zo\u00eb", "n": 1}}',
            '{"v": {"name": "", "n": 1}}',
            ' {\n  "url" : "a\\/b",\n  "v": {"n": 1E2,  "name": ""}\n}\n',
            ' {\n  "url" : "a\\/b",\n  "v": {"n": 1E2,  "name": "Zo\\u00eb"}\n}\n',
        ),
        ('{"a":1,"b":[1,2],"c":3}', '{"c":3}', '{"c":4}', '{"a":1,"b":[1,2],"c":4}'),
        ('{"n": 1}', '{"x": "}", "n": 1, "y": null}', '{"x": "}", "n": 2, "y": null}', '{"n": 2}'),
        ('{"a": 1, "n": 1}', '{"n": 1}', "{}", '{"a": 1}'),
    ],
)
def test_a_field_is_repaired_in_place(store, place, before, wrong, later, expected):
    text, report = merged(store, place, before, wrong, later)
    assert text == expected
    assert "not undone" not in report


@pytest.mark.parametrize("place", PLACES)
def test_a_field_that_was_changed_later_is_kept_and_reported(store, place):
    later = '{"a":5,"b":0,"c":0}', '{"a":5,"b":7,"c":0}', '{"a":5,"b":0,"c":0}'
    text, report = merged(store, place, '{"a":1,"b":1,"c":1}', '{"a":0,"b":0,"c":0}', *later)
    assert text == '{"a":5,"b":0,"c":1}'
    assert "a was changed later" in report and "b was changed later" in report


@pytest.mark.parametrize("place", ["value", "column"])
@pytest.mark.parametrize(
    "texts",
    [
        ("[1, 1]", "[0, 1]", "[0, 2]"),
        ("plain", '{"a": 0}', '{"a": 0, "b": 1}'),
        ('{"a": 1}', '{"a": 0}', '{"a": 0, "b": 1'),
        ('{"a": 1}', '{"a": 0}', '{"a": 0, "b": NaN}'),
        ('{"a": 1}', '{"a": 0}', '{"a": 0} {"b": 1}'),
        ('{"a": 1}', '{"a": 0}', '{"a": 0, "b": ' + "[" * 5000 + "]" * 5000 + "}"),
    ],
    ids=["array", "not JSON", "cut", "NaN", "two objects", "too deep"],
)
def test_anything_else_remains_a_conflict(store, place, texts):
    text, report = merged(store, place, *texts)
    assert text == texts[-1]
    assert "not undone: later changes kept" in report


def test_only_merge_looks_inside_a_text(store):
    store("""PUT k '{"a": 1, "b": 1}'""")
    undo = store.release(["""!UPDATE k '{"a": 0, "b": 1}'""", """UPDATE k '{"a": 0, "b": 2}'"""])
    assert store.first.refusal(undo).sqlstate == "55000"
    store(f"{undo} ON CONFLICT KEEP LATER")
    assert store("SELECT value FROM main WHERE key = 'k'") == [('{"a": 0, "b": 2}',)]
    store(f"{undo} ON CONFLICT MERGE")
    assert store("SELECT value FROM main WHERE key = 'k'") == [('{"a": 1, "b": 2}',)]


def test_several_mistakes_and_a_retry(store):
    store("""PUT k '{"a":1,"b":1,"n":1}'""")
    texts = ['!{"a":2,"b":2,"n":1}', '{"a":2,"b":9,"n":2}', '!{"a":3,"b":9,"n":2}', '{"a":3,"b":9,"n":3}']
    undo = store.release([f"{'!' * text.count('!')}UPDATE k '{text.lstrip('!')}'" for text in texts])
    store(f"{undo} ON CONFLICT MERGE")
    assert store("SELECT value FROM main WHERE key = 'k'") == [('{"a":1,"b":9,"n":3}',)]
    # the retry must leave a alone, although it has the mistake's value again
    store("""UPDATE k '{"a":2,"b":9,"n":3}'""")
    store(f"{undo} ON CONFLICT MERGE")
    assert store("SELECT value FROM main WHERE key = 'k'") == [('{"a":2,"b":9,"n":3}',)]


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
def test_two_mistakes_can_be_undone_in_either_order(store, order):
    store("""PUT k '{"a":1,"b":1,"n":1}'""")
    undos = [
        store.release(["""!UPDATE k '{"a":0,"b":1,"n":1}'""", """UPDATE k '{"a":0,"b":1,"n":2}'"""]),
        store.release(["""!UPDATE k '{"a":0,"b":0,"n":2}'""", """UPDATE k '{"a":0,"b":0,"n":3}'"""]),
    ]
    for at in order:
        store(f"{undos[at]} ON CONFLICT MERGE")
    assert store("SELECT value FROM main WHERE key = 'k'") == [('{"a":1,"b":1,"n":3}',)]


def test_a_merged_text_must_fit_its_column(store):
    store("""UPDATE t SET brief = '{"a":"0123456789012345"}'""")
    later = '{"b":"0123456789012345"}'
    undo = store.release(["!UPDATE t SET brief = '{}'", f"UPDATE t SET brief = '{later}'"])
    assert "too long" in store.first.result(f"{undo} ON CONFLICT MERGE").notices[0].message
    assert store("SELECT brief FROM t") == [(later,)]


def random_object(rng, depth=0):
    values = [1, 2.5, None, True, 'é"\\,}', [1, {"a": 2}], {}]
    names = rng.sample(["a", "b", "c", "ü", "", "a.b"], rng.randint(0, 4))
    return {
        name: random_object(rng, depth + 1) if depth < 2 and rng.random() < 0.3 else rng.choice(values)
        for name in names
    }


@pytest.mark.parametrize("place", ["value", "column", "item"])
def test_the_result_has_the_earlier_fields_in_the_later_format(store, place):
    rng = random.Random(4)
    for number in range(enough(30, soak=300)):
        options = {"indent": rng.choice([None, 2]), "ensure_ascii": rng.random() < 0.5, "sort_keys": rng.random() < 0.5}
        before, wrong = [{"data": random_object(rng), "n": 0} for _ in range(2)]
        states = before, wrong, wrong | {"n": number + 1}
        text, _ = merged(store, place, *[json.dumps(one, **options) for one in states])
        assert json.loads(text) == before | {"n": number + 1}, states
        assert text.endswith(json.dumps(states[-1], **options)[-10:]), states
