"""Show the output of EXPLAIN as PostgreSQL's tree of plan nodes, in JSON, XML or YAML, so that tools can draw it.

Nodes and fields have PostgreSQL's names. Filters and SELECT lists aren't nodes in PostgreSQL, so they become fields of
the preceding node. KVQL has no cost model, so a node's cost is the estimated number of rows in it and the nodes below
it.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from html import escape
from typing import Any, Final

from kvql import ast
from kvql.language.full_names import own_name, schema_of
from kvql_server.catalog.records import FOREIGN_KEY, Index
from kvql_server.sql.operators.base import Operator, operator_of
from kvql_server.sql.operators.joins import HashJoin, Join, KeyJoin
from kvql_server.sql.operators.sources import Count, Listed, Scan
from kvql_server.sql.operators.subqueries import Apply
from kvql_server.sql.operators.tables import Table
from kvql_server.sql.scans.explain import Stage

_Fields = dict[str, Any]
_TYPES: Final = {
    "aggregate": "Aggregate", "group": "Aggregate", "count": "Aggregate", "summarize": "Aggregate",
    "distinct": "Unique", "limit": "Limit", "sort": "Sort", "top": "Sort", "window": "WindowAgg",
    "lock": "LockRows", "skip locked": "LockRows", "union all": "Append", "recursion": "Recursive Union",
    "with": "CTE Scan", "values": "Values Scan", "unnest": "Function Scan",
    **dict.fromkeys(("intersect", "intersect all", "except", "except all"), "SetOp"),
    **dict.fromkeys(("insert", "update", "delete", "merge"), "ModifyTable"),
}  # fmt: skip
"""By the names of stages. All others are of the type Result."""
_BLOCKING: Final = ("Aggregate", "Sort", "SetOp", "ModifyTable")
"""These read all their rows before they return one."""
_ITEMS: Final = {"Plans": "Plan", "Triggers": "Trigger"}
"""The XML elements for the items of lists."""


@dataclass(slots=True)
class _Node:
    fields: _Fields
    children: list[_Node] = field(default_factory=list)
    estimate: float = 1
    rows: int | None = None
    handled: float = 1
    """The estimated number of rows before a filter."""
    own_s: float = 0.0
    relationship: str = ""

    @property
    def cost(self) -> float:
        return self.handled + sum([child.cost for child in self.children])

    @property
    def time_s(self) -> float:
        return self.own_s + sum([child.time_s for child in self.children])


def _relation(name: str, alias: str = "") -> _Fields:
    return {"Relation Name": own_name(name), "Schema": schema_of(name), "Alias": alias or own_name(name)}


def _name_of(index: Index, table: Table) -> str:
    """Return the name of an index. That of a foreign key is not in the catalog, but an equal one may be."""
    if index.constraint != FOREIGN_KEY:
        return index.name
    equal = [one.name for one in table.record.shown_indexes if one.paths == index.paths and not one.condition]
    return equal[0] if equal else index.name.strip()


def _by_key(table: Table) -> _Fields:
    key = table.record.primary_key
    index = key.index_name if key else f"{own_name(table.name)}_pkey"
    return {"Node Type": "Index Scan", "Index Name": index, **_relation(table.name, table.alias)}


def _of_scan(scan: Scan) -> _Fields:
    if scan.is_whole:
        return {"Node Type": "Seq Scan", **_relation(scan.table.name, scan.table.alias)}
    indexes = [one.lookup.declared if one.lookup else one.chosen_by for one in (scan, *scan.branches)]
    names = dict.fromkeys([_name_of(index, scan.table) for index in indexes if index is not None])
    return _by_key(scan.table) | ({"Index Name": ", ".join(names)} if names else {})


def _kind_of(stage: Stage) -> _Fields:
    """Return the type of a node, and the fields that belong to this type."""
    name, operator = stage.name.strip(), operator_of(stage)
    if isinstance(operator, Scan):
        return _of_scan(operator)
    if isinstance(operator, Listed):
        return {"Node Type": "Seq Scan", "Relation Name": operator.source, "Alias": operator.source}
    if isinstance(operator, Count):
        return {"Node Type": "Aggregate", "Strategy": "Plain", **_relation(operator.table.name)}
    if isinstance(operator, Join) and name.endswith("join"):
        side = name.split()[0].title()
        kind = "Hash Join" if isinstance(operator, HashJoin) and operator.on else "Nested Loop"
        return {"Node Type": kind, "Join Type": side if side in ("Left", "Full") else "Inner"}
    kind = _TYPES.get(name.removeprefix("left "), "Result")
    own: dict[str, _Fields] = {
        "Aggregate": {"Strategy": "Hashed" if name == "group" else "Plain"},
        "SetOp": {"Strategy": "Hashed", "Command": name.title()},
        "CTE Scan": {"CTE Name": stage.detail, "Alias": stage.detail},
        "Function Scan": {"Function Name": stage.detail.partition("(")[0]},
        "Sort": {"Sort Key": [stage.detail.partition(" by ")[2] if name == "top" else stage.detail]},
        "ModifyTable": {"Operation": name.title(), **_relation(stage.target)},
    }
    return {"Node Type": kind, **own.get(kind, {})}


class _Tree:
    """Turns stages into nodes. A stage comes after those that it reads."""

    def __init__(self, stages: Sequence[Stage]) -> None:
        self._unread: dict[Operator | None, _Node] = {}
        """The nodes without a parent, by their operators."""
        before_s = 0.0
        for stage in stages:
            node = self._node(stage)
            if stage.time_s is not None:
                node.own_s += max(0.0, stage.time_s - before_s)
                before_s = stage.time_s
            self._unread[operator_of(stage)] = node
        last = [*self._unread.values()]
        self.root = last[0] if len(last) == 1 else _Node({"Node Type": "Result"}, last)

    def _below(self, operator: Operator) -> Iterator[_Node]:
        for one in operator.shown_inputs():
            if one in self._unread:
                yield self._unread.pop(one)
            elif not one.name:
                yield from self._below(one)

    def _node(self, stage: Stage) -> _Node:
        name, operator = stage.name.strip(), operator_of(stage)
        if operator is None:  # such a stage works on the result of all before it
            children = [*self._unread.values()]
            self._unread.clear()
        else:
            children = [*self._below(operator)]
        inherited = children[0].estimate if children else 1
        estimate = inherited if operator is None else operator.size
        folded = {"filter": "Filter", "having": "Filter", "project": "Output"}.get(name)
        if folded and len(children) == 1 and folded not in children[0].fields:
            [node] = children
        else:
            fields = _kind_of(stage) | ({"Detail": stage.detail} if stage.detail and not folded else {})
            node = _Node(fields, children, handled=estimate, rows=stage.rows)
        if folded == "Filter":
            node.fields["Filter"] = stage.detail
            node.fields["Rows Removed by Filter"] = max(0, (node.rows or 0) - (stage.rows or 0))
        elif folded:
            node.fields["Output"] = [stage.detail]
        elif isinstance(operator, KeyJoin):  # it reads the pairs itself
            children.append(_Node(_by_key(operator.scan.table), rows=stage.rows, estimate=estimate, handled=estimate))
        elif isinstance(operator, Apply) and children:
            children[-1].relationship = "SubPlan"
        elif name == "top":  # it sorts and limits
            node.rows = children[0].rows if children else None
            node = _Node({"Node Type": "Limit"}, [node], handled=estimate)
        node.estimate = estimate
        node.rows = stage.rows
        return node


def _shown(node: _Node, options: ast.ExplainAs, relationship: str = "") -> _Fields:
    kind = node.fields["Node Type"]
    out: _Fields = {"Node Type": kind}
    if relationship:
        out["Parent Relationship"] = node.relationship or relationship
    out |= {"Parallel Aware": False, "Async Capable": False, **node.fields}
    is_blocking = kind in _BLOCKING
    if options.costs:
        out["Startup Cost"] = round(float(node.cost - node.handled) if is_blocking else 0.0, 2)
        out["Total Cost"] = round(float(node.cost), 2)
        out["Plan Rows"] = max(1, round(node.estimate))
        out["Plan Width"] = 0
    if options.analyze and options.timing:
        out["Actual Startup Time"] = round(node.time_s * 1000, 3) if is_blocking else 0.0
        out["Actual Total Time"] = round(node.time_s * 1000, 3)
    if options.analyze:
        out["Actual Rows"] = node.rows or 0
        out["Actual Loops"] = 1
    else:
        out.pop("Rows Removed by Filter", None)
    if not options.verbose:
        out.pop("Output", None)
        out.pop("Schema", None)
    if node.children:
        first, other = ("Member", "Member") if kind == "Append" else ("Outer", "Inner")
        out["Plans"] = [_shown(child, options, other if at else first) for at, child in enumerate(node.children)]
    return out


def _xml(name: str, value: Any, indent: str) -> Iterator[str]:
    tag = name.replace(" ", "-")
    if not isinstance(value, dict | list):
        yield f"{indent}<{tag}>{escape(value, quote=False) if type(value) is str else json.dumps(value)}</{tag}>"
        return
    members = value.items() if isinstance(value, dict) else [(_ITEMS.get(name, "Item"), one) for one in value]
    yield f"{indent}<{tag}>"
    for own, member in members:
        yield from _xml(own, member, indent + "  ")
    yield f"{indent}</{tag}>"


def _yaml(value: Any) -> list[str]:
    lines = []
    if value and isinstance(value, list):
        for first, *rest in map(_yaml, value):
            lines += [f"- {first}", *[f"  {line}" for line in rest]]
    elif value and isinstance(value, dict):
        for name, member in value.items():
            if member and isinstance(member, dict | list):
                lines += [f"{name}:", *[f"  {line}" for line in _yaml(member)]]
            else:
                lines.append(f"{name}: {_yaml(member)[0]}")
    return lines or [json.dumps(value, ensure_ascii=False)]


def document(stages: Sequence[Stage], options: ast.ExplainAs, took_s: float) -> str:
    """Return the text of a plan. ``took_s`` is the time of the whole EXPLAIN."""
    root = _Tree(stages).root
    query: _Fields = {"Plan": _shown(root, options)}
    if options.summary:
        query["Planning Time"] = round(max(0.0, took_s - root.time_s) * 1000, 3)
    if options.analyze:
        query["Triggers"] = []
    if options.analyze and options.summary:
        query["Execution Time"] = round(root.time_s * 1000, 3)
    if options.format == "json":
        return json.dumps([query], ensure_ascii=False, indent=2)
    if options.format == "yaml":
        return "\n".join(_yaml([query]))
    head = '<explain xmlns="http://www.postgresql.org/2009/explain">'
    return "\n".join([head, *_xml("Query", query, "  "), "</explain>"])
