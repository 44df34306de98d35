"""Generate irregular documents, and tasks on them in KVQL and in jq.

In a task, ``@`` stands before each field of the document, ``$n`` is a number, and ``$t`` is a text.
"""

from __future__ import annotations

import json
from random import Random
from typing import Any, NamedTuple

TEXTS = ("a", "b", "c", "é", 'q"')
_ITEM = {"qty": int, "sku": str, "size": {"w": int}, "parts": [{"n": int}], "codes": [str]}
_SHAPE = {"n": int, "tags": [str], "grid": [[int]], "items": [_ITEM], "meta": {"by": str, "marks": [int]}}
MEMBERS = ".*"
"""As the only name in a shape, it stands for any names. In a path, it is the step through all of them."""
_SHAPE["parts"] = {MEMBERS: {"qty": int, "needs": {MEMBERS: str}, "sizes": [{MEMBERS: int}]}}
_NAMES = ("x", "", "*", "a.b", "qty")
_WILD = {"*": "each", MEMBERS: "members"}
_ODD = (None, None, 7, 1.5, "b", True, [], [2, "a"], {"w": 1})


def document(random: Random, oddness: float, shape: Any = _SHAPE) -> Any:
    """Return a value of a shape. Members can be absent, and a share of the values has another type."""
    if shape is not _SHAPE and random.random() < oddness:
        return random.choice(_ODD)
    if type(shape) is dict and MEMBERS in shape:
        # PostgreSQL's rules put short names first
        names = sorted(random.sample(_NAMES, random.randrange(4)), key=lambda name: (len(name), name))
        return {name: document(random, oddness, shape[MEMBERS]) for name in names}
    if type(shape) is dict:
        return {name: document(random, oddness, inner) for name, inner in shape.items() if random.random() < 0.8}
    if type(shape) is list:
        return [document(random, oddness, shape[0]) for _ in range(random.randrange(4))]
    return random.randrange(4) if shape is int else random.choice(TEXTS)


class Path(NamedTuple):
    steps: tuple[str | int, ...]
    shape: Any

    def text(self, start: str = "@") -> str:
        parts = [f"[{step}]" if step == "*" or type(step) is int else f".{step}" for step in self.steps]
        return (start + "".join(parts)).replace("..*", ".*").replace("@.", "@")

    @property
    def operand(self) -> str:
        return f"({self.text()})" if self.steps[-1] == MEMBERS else self.text()

    @property
    def wild(self) -> list[int]:
        """The positions of ``[*]`` and ``.*``."""
        return [at for at, step in enumerate(self.steps) if step in _WILD]

    @property
    def places(self) -> str:
        """The jq for the values that exist."""
        parts = [f"item({one})" if type(one) is int else _WILD.get(one, f'member("{one}")') for one in self.steps]
        return f"({' | '.join(parts) or '.'})"

    @property
    def value(self) -> str:
        """The jq for the one value of the path."""
        if not self.wild:
            return f"([{self.places}][0])"
        first = Path(self.steps[: self.wild[0]], None)
        kind = "object" if self.steps[self.wild[0]] == MEMBERS else "array"
        return f'(if {first.value} | type == "{kind}" then [{self.places}] else null end)'

    @property
    def items(self) -> Path:
        """The path to the items of the array that this one reads."""
        return self if self.wild else Path((*self.steps, "*"), self.shape[0])

    @property
    def assigned(self) -> str:
        """The jq for the paths that SET writes. Their part after the last ``[*]`` need not exist."""
        end = max(self.wild, default=-1) + 1
        return f"(path({Path(self.steps[:end], None).places}) + {json.dumps(self.steps[end:])})"


def _paths(shape: Any, steps: tuple[str | int, ...] = ()) -> list[Path]:
    inner = []
    if type(shape) is dict:
        inner = [(step, shape[MEMBERS]) for step in (MEMBERS, MEMBERS, "x")] if MEMBERS in shape else shape.items()
    elif type(shape) is list:
        inner = [(step, shape[0]) for step in ("*", "*", 0, -1)]
    return [Path(steps, shape), *[path for step, one in inner for path in _paths(one, (*steps, step))]]


_PATHS = _paths(_SHAPE)[1:]
_ARRAYS = [one for one in _PATHS if one.wild or type(one.shape) is list]
_OF_SCALARS = [one for one in _ARRAYS if one.items.shape in (int, str)]
_CONSTANTS = {int: "$n", str: "$t"}


class Task(NamedTuple):
    kind: str
    """``value``, ``filter`` or ``edit``."""
    text: str
    program: str


def _membership(random: Random) -> tuple[str, str]:
    array = random.choice(_OF_SCALARS)
    sought = _CONSTANTS[array.items.shape]
    program = f"{array.value} | (arrays // null) | among({sought})"
    if random.random() < 0.3:
        return f"{sought} NOT IN {array.text()}", f"{program} | known(not)"
    return f"{sought} IN {array.text()}", program


def _value(random: Random) -> Task:
    path, array = random.choice(_PATHS), random.choice(_OF_SCALARS)
    sought, end = _CONSTANTS[array.items.shape], random.randint(-3, 3)
    forms = [
        (path.text(), path.value),
        (path.operand, path.value),
        _membership(random),
        (f"index_of({array.text()}, {sought})", f"{array.value} | known(indices([{sought}])[0])"),
        (f"slice({array.text()}, $n - 2)", f"{array.value} | .[$n - 2:]"),
        (f"slice({array.text()}, $n - 2, {end})", f"{array.value} | .[$n - 2:{end}]"),
    ]
    return Task("value", *random.choice(forms))


def _filter(random: Random) -> Task:
    if random.random() < 0.8:
        return Task("filter", *_membership(random))
    array = random.choice([one for one in _OF_SCALARS if one.items.shape is int])
    return Task("filter", f"$n < ANY ({array.text()})", f"[{array.items.places}] | any(above($n))")


def _loop(random: Random, field: str) -> tuple[str, str, list[Path]]:
    """Return a clause FOR, the jq for its items, and the paths inside them."""
    array = random.choice([one for one in _ARRAYS if one.steps[0] == field])
    inside = _paths(array.items.shape)
    tested = random.choice([one for one in inside if one.shape in (int, str) and not one.wild])
    name, constant = tested.text("i"), _CONSTANTS[tested.shape]
    is_subscript = bool(tested.steps) and type(tested.steps[-1]) is int
    is_null = f". == null and ($item | is_sql_null({tested.places}))" if is_subscript else ". == null"
    tests = [
        ("", "true"),
        (f" WHEN {name} = {constant}", f". == {constant}"),
        (f" WHEN {name} <> {constant}", f"known(. != {constant})"),
        (f" WHEN {name} IS NULL", is_null),
    ]
    if tested.shape is int:
        tests += [(f" WHEN {name} > $n", "above($n)"), (f" WHEN {name} = @n", "known(. == $old.n)")]
    when, test = random.choice(tests)
    items = f"({array.items.places} | select(. as $item | {tested.value} | {test}))"
    return f"FOR i IN {array.text()}{when} END", items, inside


def _assignment(random: Random, field: str) -> tuple[str, str]:
    """Return an assignment, and the jq for its pairs of path and value."""
    values = [("$n", "$n"), ("@n", '$old | member("n")'), ('{"k": [1, null]}', '{"k": [1, null]}')]
    if field == "meta" and random.random() < 0.5:
        patch = json.dumps(document(random, 0.4))
        return f"@meta = json_patch(@meta, {patch})", f'[["meta"], (.meta | patched({patch}))]'
    if random.random() < 0.3:
        target = random.choice([one for one in _ARRAYS if one.steps[0] == field and -1 not in one.steps]).items
        text, program = random.choice(values)
        return f"{target.text()} = {text}", f"({target.assigned} | ({program}) as $new | [., $new])"
    loop, items, inside = _loop(random, field)
    target = random.choice([one for one in inside if -1 not in one.steps])
    if target.shape is int and not target.wild:
        values += [(f"{target.text('i')} + $n", f"{target.places} | known(. + $n)")] * 4
    text, program = random.choice(values)
    # a program that reads a missing field has no output, so its target stays as it is
    places = f"path({items}) as $at | getpath($at) | {target.assigned} as $rest"
    pairs = f"({places} | ({program}) as $new | [$at + $rest, $new])"
    return f"{target.text('i')} = {text} {loop}", pairs


def _removal(random: Random, field: str) -> tuple[str, str]:
    if random.random() < 0.5:
        path = random.choice([one for one in _PATHS if one.steps[0] == field])
        return path.text(), f"path({path.places})"
    loop, items, inside = _loop(random, field)
    target = random.choice([inside[0], random.choice(inside)])
    return f"{target.text('i')} {loop}", f"path({items} | {target.places})"


def _edit(random: Random) -> Task:
    """Removals may overlap. Beside an assignment to the same array, they remove only its first item."""
    fields = random.sample(["tags", "grid", "items", "meta", "parts"], 3)
    assigned = [_assignment(random, field) for field in fields[: random.randrange(3)]]
    removed = [_removal(random, fields[2]) for _ in range(random.randint(0 if assigned else 1, 2))]
    if assigned and type(_SHAPE[fields[0]]) is list and random.random() < 0.3:
        first = Path((fields[0], 0), None)
        removed.append((first.text(), f"path({first.places})"))
    clauses = [(word, [text for text, _ in some]) for word, some in (("SET", assigned), ("REMOVE", removed))]
    pairs, paths = [", ".join([program for _, program in some]) for some in (assigned, removed)]
    program = (
        f". as $old | [{paths}] as $gone | reduce [{pairs}][] as [$at, $new] (.; setpath($at; $new)) | delpaths($gone)"
    )
    return Task("edit", " ".join([f"{word} {', '.join(texts)}" for word, texts in clauses if texts]), program)


def tasks(random: Random, count: int) -> list[Task]:
    kinds = (_filter, _edit, _value, _edit)
    return [kinds[at % len(kinds)](random) for at in range(count)]
