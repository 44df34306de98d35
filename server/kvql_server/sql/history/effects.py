"""Find the facts of a write (``model.write_metadata``) in the trees of its assignments.

Most facts are the same for all rows: ``n = 1 + n`` adds. A few depend on values, such as the names in a patch, or
whether a cast or the bound of ``greatest`` had an effect. For each of these, the write computes a *probe* beside the
new values.

A recorded statement has no values, so its probes have no answers, and its facts are less exact.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice, takewhile
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

import msgspec

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql.values.sql_types import named
from kvql_server.catalog.records import Field
from kvql_server.model.write_metadata import ROUNDED, Facts, Kind, Path
from kvql_server.sql.expressions import binder
from kvql_server.sql.expressions.batch_function_builder import cells
from kvql_server.sql.expressions.cast_rules import Cast, is_tie, scale_of
from kvql_server.sql.expressions.code_fragments import HAS_ELSE, VIEW_RULES, Item
from kvql_server.sql.expressions.constants import Constants
from kvql_server.sql.expressions.library.environment import OWN
from kvql_server.sql.expressions.library.operand_types import of_type
from kvql_server.sql.expressions.trees import EFFECT, QUERIES, VOLATILE, WILDCARDS, Node, walk
from kvql_server.sql.expressions.typed_tree import TypedNode

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

Locate: TypeAlias = Callable[[Node], Path | None]
"""Takes a name, and returns its path if it means a part of the old row."""
Parts: TypeAlias = dict[Path, Kind]
LossyCasts: TypeAlias = Mapping[Node, Cast | None]
"""The casts that keep only some values. A recorded statement has None for a type that it doesn't show in full."""

_DEPTH_MAX: Final = 32
"""An operand that lies deeper counts as computed. This limits the recursion."""
_PROBES_MAX: Final = 64
_KEPT_TEXTS: Final = 64
_BOUNDS: Final = ("greatest", "least")
_DEFAULTS: Final = ("coalesce", "ifnull")
_BY_NAME: Final = ("->", "->>")
_BY_PATH: Final = ("#>", "#>>")
_SETTERS: Final = ("jsonb_set", "jsonb_set_lax", "#-")
_APPENDERS: Final = ("array_append", "array_cat")
_OBJECTS: Final = ("jsonb_build_object", "json_build_object")
_CONVERSIONS: Final = ("to_jsonb", "to_json")
_SUMS: Final = (pb.OP_ADD, pb.OP_SUBTRACT, pb.OP_CONCAT)
_PATCH: Final = "json_patch"


class Write(NamedTuple):
    """One assignment. ``place`` has its names, computed subscripts, and anything else for array items."""

    place: Sequence[object]
    value: Node | None
    hidden: Sequence[Node] = ()
    """The subqueries of the value, if the planner has replaced them by their results."""
    column: Field | None = None
    """The declared column that converts the value to its type."""


class _Probe(NamedTuple):
    node: Node
    answer: Callable[[Any], Hashable]
    equal_to: Node | None = None
    """If it is set, the probe computes whether both expressions are equal."""
    test: tuple[Callable[[Any], bool], Node] | None = None
    """If it is set, the probe applies this function to this expression."""


class Effects:
    """The facts that some assignments give to each row."""

    def __init__(
        self,
        writes: Sequence[Write],
        locate: Locate,
        bindings: Mapping[Node, TypedNode] = {},
        constants: Constants | None = None,
    ) -> None:
        self.writes = writes
        self.lossy = lossy_casts([one for own in writes for one in (own.value, *own.place)], bindings)
        self._locate = locate
        judge = _Judge(locate, {}, self.lossy)
        self._ties = {} if constants is None else dict(_of_ties(writes, judge, bindings, constants))
        self._bindings = bindings
        self._probes = [*islice(_probes(writes, judge), _PROBES_MAX), *self._ties.values()]
        self.has_probes = bool(self._probes)
        self._texts: dict[Hashable, str] = {}
        self._last: tuple[object, str] = None, ""

    @property
    def probed_nodes(self) -> list[Node] | None:
        """The expressions whose values :meth:`text` takes, or None if a probe needs more than such a value."""
        if any(probe.test or probe.equal_to or probe.node not in self._bindings for probe in self._probes):
            return None
        return [probe.node for probe in self._probes]

    def probe_code(self, builder: Builder) -> str:
        """Return the code of a tuple, which :meth:`text` takes."""
        items = []
        for probe in self._probes:
            test, node = probe.test or (None, probe.node)
            item = self._bindings[node].item if probe in self._ties.values() else builder.translate(node)
            if test is not None:
                item = Item(f"{builder.bind(test)}({item.code})")
            if probe.equal_to is not None:
                item = Item(f"(({item.code}) == ({builder.translate(probe.equal_to).code}))")
            items.append(item)
        return cells(builder, items)

    def text(self, probed: Sequence[Any] = ()) -> str:
        """Return the facts of one row."""
        last, text = self._last
        if probed == last:
            return text
        answers = tuple([probe.answer(value) for probe, value in zip(self._probes, probed, strict=True)])
        text = self._texts.get(answers, "")
        if not text:
            text = self.facts(dict(zip([probe.node for probe in self._probes], answers, strict=True))).text
            if len(self._texts) < _KEPT_TEXTS:
                self._texts[answers] = text
        self._last = probed, text
        return text

    def facts(self, answers: Mapping[Node, Any]) -> Facts:
        judge = _Judge(self._locate, answers, self.lossy)
        parts: Parts = {}
        for write in self.writes:
            parts |= judge.assignment(write)
        facts = judge.with_casts(parts)
        for path, probe in self._ties.items():
            if answers.get(probe.node) and facts.parts.get(path) is Kind.ADDED:
                facts = facts._replace(casts=facts.casts | {(path, ROUNDED)})
        return facts

    def reads(self, node: Node, path: Path) -> bool:
        """Return whether an expression may use the old value of a part."""
        return _Judge(self._locate, {}).reads(node, path)


def lossy_casts(roots: Sequence[object], bindings: Mapping[Node, TypedNode]) -> LossyCasts:
    """Find the casts that may change a value, in those ``roots`` that are expressions."""
    found = {}
    for node in walk([root for root in roots if isinstance(root, Node) and root.children], bool):
        if node.is_cast:
            cast = bindings[node].cast if node in bindings else binder.cast_of(node, OWN)
            if cast is None or not cast.keeps_all_values:
                found[node] = cast
    return found


def inputs_of(write: Write, locate: Locate, value_of: Callable[[Node], object]) -> list[Node]:
    """Return the names that an assignment reads, without those that only carry a part on to its own new value.

    ``value_of`` reads a constant. That ties a prepared statement to its value, so it is the last resort: only constants
    show that ``jsonb_set(value, '{n}', value->'n' …)`` reads the part that it writes."""
    judge = _Judge(locate, {})
    names = judge.inputs(write)
    place = tuple([step for step in write.place if type(step) is str])
    if not any(judge.reads(name, place) for name in names):
        return names
    probes = [one for one in islice(_probes([write], judge), _PROBES_MAX) if one.answer in (_name, _names)]
    answers = {one.node: one.answer(value_of(one.node)) for one in probes if one.node.op == pb.OP_CONSTANT}
    return _Judge(locate, answers).inputs(write)


def needs_value(tree: Node, locate: Locate) -> bool:
    """Return whether an expression adds or appends to a part of the old row that has no default for NULL."""
    sums = [node for node in walk([tree], bool) if node.op in _SUMS]
    operands = [child for node in sums for child in node.children]
    reached = walk(operands, lambda node: node.op not in _SUMS and _function(node) not in _DEFAULTS)
    return any(node.op == pb.OP_COLUMN and locate(node) is not None for node in reached)


def bare(node: Node) -> Node:
    """Return the operand from which casts and similar operators take their value. ``wrappers`` lists these."""
    while node.children:
        is_border = node.op == pb.OP_CALL and node.step.flags & VIEW_RULES
        if not (is_border or node.is_cast or node.op == pb.OP_PLUS or _function(node) in _CONVERSIONS):
            break
        node = node.children[0]
    return node


def wrappers(node: Node) -> Iterator[Node]:
    """Yield the operators that ``bare`` removes."""
    inner = bare(node)
    while node is not inner:
        yield node
        node = node.children[0]


def _function(node: Node) -> str:
    return node.name if node.op == pb.OP_CALL and node.children else ""


def _is_object(node: Node) -> bool:
    return node.op == pb.OP_JSON_OBJECT or _function(node) in _OBJECTS


class _Judge:
    """Judges expressions, with the answers of their probes for one row."""

    def __init__(self, locate: Locate, answers: Mapping[Node, Any], lossy: LossyCasts | None = None) -> None:
        self._locate = locate
        self._answers = answers
        self.lossy = lossy or {}
        self._passed: list[tuple[Path, Node]] = []
        """The lossy casts through which the old value of each part passes on the way to its new value."""

    def _answer(self, node: Node) -> Any:
        if self.lossy and any(one in self.lossy for one in wrappers(node)):
            return None  # the probe has seen the value before the cast
        return self._answers.get(bare(node))

    # ── what an expression reads ──────────────────────────────────────────────────────────────────────────────

    def _path(self, node: Node) -> Path | None:
        """Return the part of the old row that an expression stands for, or None."""
        inner: Path = ()
        for _ in range(_DEPTH_MAX):
            node = bare(node)
            if node.op == pb.OP_COLUMN:
                outer = self._locate(node)
                return None if outer is None else outer + inner
            names = None
            if node.op == pb.OP_FIELD:
                names = (node.name,)
            elif node.op == pb.OP_INDEX or _function(node) in (*_BY_NAME, *_BY_PATH):
                names = self._answer(node.children[-1])
            if names is None:
                break
            inner = (*names, *inner)
            node = node.children[0]
        return None

    def reads(self, node: Node, path: Path) -> bool:
        waiting = [node]
        while waiting:
            node = bare(waiting.pop())
            found = self._path(node)
            if found is None:
                waiting += node.children
            elif found[: len(path)] == path[: len(found)]:
                return True
        return False

    def inputs(self, write: Write) -> list[Node]:
        # each node waits with the part that it gives a value, or with None if that is not known
        waiting: list[tuple[Node, Path | None]] = [(step, None) for step in write.place if isinstance(step, Node)]
        place = tuple([str(step) for step in takewhile(_name, write.place)])
        if write.value is not None:
            waiting.append((write.value, None if waiting else place))
        names = []
        while waiting:
            node, path = waiting.pop()
            node = bare(node)
            if path is not None and self._path(node) == path:
                continue
            if node.op == pb.OP_COLUMN:
                names.append(node)
            waiting += self._destinations(node, path)
        return names

    def _destinations(self, node: Node, path: Path | None) -> list[tuple[Node, Path | None]]:
        def inside(name: Node) -> Path | None:
            names = self._answer(name)
            return None if path is None or names is None else path + names

        children = node.children
        if _is_object(node):
            return [(child, inside(children[at - 1]) if at % 2 else None) for at, child in enumerate(children)]
        if _function(node) in _SETTERS and len(children) > 1:
            return [(children[0], path), (children[1], None), *[(one, inside(children[1])) for one in children[2:]]]
        # with the right value, a bound might have had an effect
        return [(child, None if _function(node) in _BOUNDS else path) for child in children]

    # ── what it does ──────────────────────────────────────────────────────────────────────────────────────────

    def assignment(self, write: Write) -> Parts:
        path: Path = ()
        for step in write.place:
            names = self._answer(step) if isinstance(step, Node) else _name(step)
            if names is None:  # it changes an array, which is one part, or a field that is not known
                return {path: Kind.COMPUTED}
            path += names
        if any(self.reads(node, path) for node in write.hidden):
            return {path: Kind.COMPUTED}
        if write.value is None:
            return {path: Kind.SET}
        parts = self._parts(write.value, path, 0)
        is_cast = not parts and write.value.is_cast
        return {path: Kind.COMPUTED} if is_cast else parts

    def with_casts(self, parts: Parts) -> Facts:
        """Return the facts for the results of ``assignment``. After a lossy cast, only an addition counts."""
        casts = set()
        for path, node in self._passed:
            cast = self.lossy[node]
            # without a probe, the undo can still check a cast of the old value, because the history has that value
            is_kept = self._answers.get(node, self._path(node) == path)
            if parts.get(path) is not Kind.ADDED or cast is None or cast.target.category != "N":
                parts[path] = Kind.COMPUTED
            elif is_kept:
                casts.add((path, cast.recorded_name))
            elif cast.is_try:  # it may have replaced the sum with NULL
                parts[path] = Kind.COMPUTED
            else:
                casts |= {(path, cast.recorded_name), (path, ROUNDED)}
        return Facts(parts, casts=frozenset(casts))

    def _parts(self, node: Node, path: Path, depth: int) -> Parts:
        """Return the facts of assigning an expression to a part. They are empty if it keeps the old value."""
        is_old = self._path(node) == path
        if not is_old and not self.reads(node, path):
            return {path: Kind.SET}
        if self.lossy:
            passed = walk([node], bool) if is_old else wrappers(node)
            self._passed += [(path, one) for one in passed if one in self.lossy]
        if is_old:
            return {}
        node = bare(node)
        found = self._of_operator(node, path, depth + 1) if depth < _DEPTH_MAX else None
        return {path: Kind.COMPUTED} if found is None else found

    def _of_operator(self, node: Node, path: Path, depth: int) -> Parts | None:
        function = _function(node)
        if node.op == pb.OP_CASE:
            return self._of_case(node, path, depth)
        if _is_object(node):
            members = self._of_members(node, path, depth, is_deep=False)
            return None if members is None else {path: Kind.SET} | members
        if len(node.children) < 2:
            return None
        if function in (*_SETTERS, _PATCH) or node.op == pb.OP_CONCAT:
            edited = self._of_edit(node, path, depth)
            if edited is not None:
                return edited
        own, *others = [child for child in node.children if self.reads(child, path)]
        if others:
            return None
        inner = self._parts(own, path, depth)
        is_first = own is node.children[0]
        if node.op == pb.OP_ADD or (node.op == pb.OP_SUBTRACT and is_first):
            return _continued(inner, {path: Kind.ADDED})
        if is_first and (node.op == pb.OP_CONCAT or function in _APPENDERS):
            return _continued(inner, {path: Kind.APPENDED})
        if function in _BOUNDS and inner and self._answer(node):
            return inner
        if function in _DEFAULTS and not inner:
            if not is_first:
                return {path: Kind.SET_IF_CHANGED}
            # only an operand may treat NULL as zero; on its own, this fills a gap
            default = bare(node.children[1])
            is_constant = default.op in (pb.OP_CONSTANT, pb.OP_JSON_ARRAY, pb.OP_JSON_OBJECT) and not default.children
            return {} if depth > 1 and is_constant and self._answers.get(default, True) else None
        return None

    def _of_case(self, node: Node, path: Path, depth: int) -> Parts | None:
        results = set(node.results)
        if any(self.reads(child, path) for at, child in enumerate(node.children) if at not in results):
            return None
        branches = [self._parts(node.children[at], path, depth) for at in sorted(results)]
        if not node.step.flags & HAS_ELSE:
            # a row without a branch gets NULL, which its value shows
            branches.append({})
        changes = [one for one in branches if one]
        if not changes or any(one != changes[0] for one in changes):
            return None
        return {part: Kind.SET_IF_CHANGED if kind is Kind.SET else kind for part, kind in changes[0].items()}

    def _of_edit(self, node: Node, path: Path, depth: int) -> Parts | None:
        """Judge an operator that changes some fields of the object in its first operand."""
        base, operand, *rest = node.children
        function = _function(node)
        answer = self._answer(operand)
        changed: Parts | None = None
        if function in _SETTERS:
            if answer is not None:
                changed = self._parts(rest[0], path + answer, depth) if rest else {path + answer: Kind.SET}
        elif _is_object(bare(operand)):
            changed = self._of_members(bare(operand), path, depth, is_deep=function == _PATCH)
        elif self.reads(operand, path):
            return None
        elif answer is not None:
            changed = {path + names: Kind.SET for names in answer}
        elif function == _PATCH:
            changed = {path: Kind.SET_IF_CHANGED}
        return None if changed is None else self._parts(base, path, depth) | changed

    def _of_members(self, node: Node, path: Path, depth: int, *, is_deep: bool) -> Parts | None:
        parts: Parts = {}
        for name, value in zip(node.children[::2], node.children[1::2], strict=False):
            names = self._answer(name)
            if names is None or depth > _DEPTH_MAX:
                return None
            inner = path + names
            if is_deep and _is_object(bare(value)):
                parts |= self._of_members(bare(value), inner, depth + 1, is_deep=True) or {inner: Kind.COMPUTED}
            else:
                parts |= self._parts(value, inner, depth)
        return parts


def _continued(inner: Parts, outer: Parts) -> Parts | None:
    """Return the facts of an operator if its operand is the old value, or has changed that in the same way."""
    return outer if not inner or inner == outer else None


# ── probes ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _probes(writes: Sequence[Write], judge: _Judge) -> Iterator[_Probe]:
    for write in writes:
        wanted = [_Probe(bare(step), _name) for step in write.place if isinstance(step, Node)]
        computed = {probe.node for probe in wanted}
        if write.value is not None and write.value.children and judge.reads(write.value, ()):
            nodes = walk([write.value], lambda node: node.op not in QUERIES and node.op not in WILDCARDS)
            wanted += [probe for node in nodes if len(node.children) > 1 for probe in _of_operands(node)]
            always = list(islice(walk([write.value], _computes_operands), _PROBES_MAX))
            computed.update(always)
            yield from _of_casts(always, judge) if judge.lossy else ()
            yield from _of_bounds(always, tuple([step for step in write.place if type(step) is str]), judge)
        # a probe must not cause an error or a notice in a branch that the row does not take
        for probe in wanted:
            if probe.node.op == pb.OP_CONSTANT or (probe.node.op == pb.OP_COLUMN and probe.node in computed):
                yield probe


def _computes_operands(node: Node) -> bool:
    """Return True only for an operator that always computes all its operands."""
    if node.op in (pb.OP_ADD, pb.OP_SUBTRACT, pb.OP_CONCAT, pb.OP_INDEX) or _is_object(node) or bare(node) is not node:
        return True
    return _function(node) in (*_BOUNDS, *_SETTERS, *_BY_NAME, _PATCH)


def _of_operands(node: Node) -> list[_Probe]:
    function = _function(node)
    second = bare(node.children[1])
    if _is_object(node):
        return [_Probe(bare(name), _name) for name in node.children[::2]]
    if node.op == pb.OP_INDEX or function in _BY_NAME:
        return [_Probe(second, _name)]
    if function in (*_BY_PATH, *_SETTERS):
        return [_Probe(second, _names)]
    if function == _PATCH:
        return [_Probe(second, _patched)]
    if node.op == pb.OP_CONCAT:
        return [_Probe(second, _fields)]
    return [_Probe(second, _is_nothing)] if function in _DEFAULTS else []


def _of_casts(nodes: Sequence[Node], judge: _Judge) -> Iterator[_Probe]:
    """Check each cast of a number from the old row. This computes the operand again."""
    for node in nodes:
        cast = judge.lossy.get(node)
        if cast and cast.target.category == "N" and not node.contains & (VOLATILE | EFFECT) and judge.reads(node, ()):
            yield _Probe(node, bool, test=(cast.keeps_number, node.children[0]))


def _of_ties(
    writes: Sequence[Write], judge: _Judge, bindings: Mapping[Node, TypedNode], constants: Constants
) -> Iterator[tuple[Path, _Probe]]:
    """Check each sum that its column may round. This computes the sum again, or the only term that can cause a tie.

    Rounding adds the same amount to any old value, except in a tie: ``n + 0.5`` turns the integer 17 into 18, but
    leaves -10 as it is."""
    for write in writes:
        value = write.value
        if write.column is None or value is None or not value.children or value.contains & (VOLATILE | EFFECT):
            continue
        scale = scale_of(of_type(named(write.column.type, write.column.arguments)))
        if scale is None or not (terms := bindings[value].terms_beyond(scale)):
            continue
        if len(terms) == 1 and (amount := terms[0].constant) is not None:
            # checking the amount once is cheaper. Reading ``value`` makes a prepared statement check each new amount
            causes_tie = constants.derive(partial(is_tie, scale), amount)
            if not causes_tie.peek() and not causes_tie.value:
                continue
        path = (write.column.name,)
        outermost = walk([value], lambda node: node.op not in _SUMS)
        if any(node.op in _SUMS and judge.reads(node, path) for node in outermost):
            is_one_decimal = (
                len(terms) == 1 and terms[0].type.stored == {Type.DECIMAL} and not terms[0].has_inferred_type
            )
            checked = terms[0].node if is_one_decimal and terms[0].node in bindings else value
            # the copy keeps this answer apart from that of another probe for the same node
            yield path, _Probe(replace(value), bool, test=(partial(is_tie, scale), checked))


def _of_bounds(nodes: Sequence[Node], path: Path, judge: _Judge) -> Iterator[_Probe]:
    """Compare each bounded sum with its result. This computes it again."""
    for node in nodes:
        if _function(node) in _BOUNDS and not node.contains & (VOLATILE | EFFECT):
            own = [child for child in node.children if judge.reads(child, path)]
            if len(own) == 1 and own[0].children:
                yield _Probe(node, bool, own[0])


def _name(value: object) -> Path | None:
    return (value,) if type(value) is str else None


def _names(value: object) -> Path | None:
    """Read a path such as ``'{a,b}'``. Return None if it may lead into an array."""
    names: Any = None
    if type(value) is Json:
        names = value.load()
    elif type(value) is str and "\\" not in value:
        names = [name.strip().strip('"') for name in value.strip()[1:-1].split(",")]
    if type(names) is not list or any(type(name) is not str or name.lstrip("-").isdigit() for name in names):
        return None
    return tuple(names)


def _object_in(value: object) -> dict[str, Any] | None:
    text = value.text if type(value) is Json else value
    if type(text) is not str or not text.startswith("{"):
        return None
    try:
        return msgspec.json.decode(text, type=dict)
    except (msgspec.DecodeError, RecursionError):
        return None


def _fields(value: object) -> tuple[Path, ...] | None:
    members = _object_in(value)
    return tuple([(name,) for name in members]) if members else None


def _patched(value: object) -> tuple[Path, ...] | None:
    """Return the paths that a patch sets. One that is not an object replaces the whole value."""
    found = []
    waiting: list[tuple[Path, Any]] = [((), _object_in(value))]
    for path, member in waiting:  # the list grows
        if type(member) is dict:
            waiting += [((*path, name), inner) for name, inner in member.items()]
        else:
            found.append(path)
    return tuple(found)


def _is_nothing(value: object) -> bool:
    return (value.text if type(value) is Json else value) in (0, "0", "", "[]", "{}")
