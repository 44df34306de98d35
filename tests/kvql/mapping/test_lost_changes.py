"""A change to the copy that ``store[key]`` returns is refused, because it would be lost."""

from dataclasses import dataclass

import pytest

import kvql

DOCUMENT = {"n": 1, "tags": ["a"], "inner": {"x": 1}}


@dataclass
class User:
    age: int

    def update(self):
        return self.age


@pytest.fixture
def store():
    with kvql.open(":memory:") as opened:
        opened["doc"] = DOCUMENT
        opened["list"] = [2, 1]
        yield opened


@pytest.mark.parametrize(
    "statement",
    [
        "store['doc']['n'] = 2",
        "store['doc']['n'] += 1",
        "store['doc']['inner'][str(len('ab'))] = 2",
        "other, store['doc']['n'] = 1, 2",
        "del store['doc']['n']",
        "store['list'][:1] = [5]",
        "store['list'].append(3)",
        "store['doc']['tags'].extend('bc')",
        "store['doc'].update(n=2)",
    ],
)
def test_a_change_that_would_be_lost_is_refused(store, statement):
    code = compile(statement, "<program>", "exec")
    for _ in range(20):  # Python specialises an instruction after a few runs
        with pytest.raises(TypeError, match="would be lost"):
            exec(code, {"store": store})  # noqa: S102 - the statement is under test


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("store['doc'] |= {'n': 2}; out = store['doc']['n']", 2),
        ("store['list'] += [3]; out = store['list']", [2, 1, 3]),
        ("doc = store['doc']; doc['n'] = 5; store['doc'] = doc; out = store['doc']['n']", 5),
        ("out = {}; out[store['doc']['n']] = store['list'][0]", {1: 2}),
        ("out = []; out.append(store['list'].pop())", [1]),
        ("out = []; store['doc'].get('absent', out).append(7)", [7]),
        ("out = {}; store['doc'] \\\n .get('absent', out)['n'] = 3", {"n": 3}),
        ("out = {}; (store['doc'] and out)['n'] = 3", {"n": 3}),
        ("(out := store['doc'])['n'] = 4", DOCUMENT | {"n": 4}),
    ],
)
def test_other_uses_of_a_value_work(store, statement, expected):
    variables = {"store": store}
    exec(statement, variables)  # noqa: S102 - the statement is under test
    assert variables["out"] == expected


def test_a_typed_object_is_a_copy_too():
    with kvql.open(":memory:", type=User) as users:
        users["ann"] = User(31)
        with pytest.raises(TypeError, match="would be lost"):
            users["ann"].age = 32
        assert users["ann"].update() == 31


def test_an_object_inside_a_list_may_have_a_method_with_the_same_name():
    with kvql.open(":memory:", type=list[User]) as teams:
        teams["red"] = [User(31)]
        assert teams["red"][0].update() == 31
        with pytest.raises(TypeError, match="would be lost"):
            teams["red"].append(User(32))


def test_a_document_with_floats_is_a_copy_too():
    with kvql.open(":memory:", floats=True) as store:
        store["a"] = {"sizes": [1.5]}
        with pytest.raises(TypeError, match="would be lost"):
            store["a"]["sizes"].append(2.5)


@pytest.mark.parametrize("encoder", [str, lambda name: {"id": name}], ids=["string", "document"])
def test_the_result_of_a_decoder_may_be_changed(encoder):
    shared = {"name": {}}
    with kvql.open(":memory:", encoder=encoder, decoder=lambda _: shared["name"]) as store:
        store["a"] = "name"
        store["a"]["n"] = 1
    assert shared == {"name": {"n": 1}}
