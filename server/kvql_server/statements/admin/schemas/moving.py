"""Let the views of a table follow it into another schema."""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Sequence

from msgspec.structs import replace

from kvql import ast
from kvql.node import Node
from kvql.parser import parse
from kvql.printer import unparse
from kvql.v1 import kvql_pb2 as pb
from kvql_server.request.contents import messages_in
from kvql_server.sql.expressions import encoding
from kvql_server.statements.admin.tables import views
from kvql_server.statements.admin.tables.schema import Schema


async def follow(changes: Schema, readers: Sequence[str], old: str, new: str) -> None:
    """Replace the full name of a table in its views. Its own name must stay, because columns begin with it."""

    def column(parts: Sequence[str]) -> tuple[str, ...]:
        return (*new.split("."), *parts[2:]) if parts[2:] and ".".join(parts[:2]) == old else tuple(parts)

    def in_text(node: Node) -> Node:
        if isinstance(node, ast.Source | ast.Join) and node.namespace.text == old:
            return node.replace(namespace=ast.Name(new))
        return node.replace(parts=column(node.parts)) if isinstance(node, ast.Column) else node

    for name in readers:
        await changes.call.work.turn()
        view = (await changes.get(name)).view
        assert view is not None
        select = parse(view.text)[0]
        of_with = {query.name.text for clause in select.find_all(ast.With) for query in clause.queries}
        if of_with & {old, new} or any(
            star.qualifier == old.partition(".")[0] != old for star in select.find_all(ast.Star)
        ):
            views.check_none([name], f"move {old}")
        request = pb.Request.FromString(b64decode(view.query))
        for message in messages_in(request):
            field = "name" if type(message) is pb.Source else "namespace"
            if type(message) is pb.Expression:
                message.CopyFrom(encoding.with_names(message, (pb.OP_COLUMN,), lambda node: column(node.parts)))
            elif getattr(message, field, "") == old:
                setattr(message, field, new)
        query = b64encode(request.SerializeToString(deterministic=True)).decode()
        reads = tuple([new if one == old else one for one in view.reads])
        await changes.change(
            name, view=replace(view, query=query, text=unparse(select.transform(in_text)), reads=reads)
        )
