"""Find by columns the pairs that may satisfy a condition, for statements that compute their rows from pairs."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import NoReturn

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql_server.access.catalog import Namespace
from kvql_server.engines.base import Order, Page
from kvql_server.expressions.access_path import Path
from kvql_server.expressions.items import malformed
from kvql_server.expressions.trees import VOLATILE
from kvql_server.history import as_of
from kvql_server.operators.base import Context
from kvql_server.operators.evaluation import Evaluator
from kvql_server.operators.sources import Scan
from kvql_server.operators.tables import Table
from kvql_server.planning.binding import Binder
from kvql_server.planning.names import Names, Nest, Pairs
from kvql_server.request import time_slices
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction


def _no_subquery(*_: object) -> NoReturn:
    raise malformed("a subquery is missing")


class Candidates:
    """Reads the pairs for which a condition is TRUE, and those for which it causes an error or a notice. The statement
    must check the condition again, and then has the same result as if it had read all pairs."""

    def __init__(self, scan: Scan, condition: Evaluator) -> None:
        self._scan, self._condition = scan, condition
        self.detail = scan.detail

    @classmethod
    async def of(
        cls,
        transaction: Transaction,
        call: Call,
        source: tuple[str, str],
        record: Namespace,
        where: pb.Expression,
        path: Path,
        reader: as_of.Reader | None = None,
    ) -> Candidates | None:
        """``source`` has the namespace and its name in the statement. Return None if all pairs must be read."""
        context = Context(transaction, call)
        context.builder.places = {}
        table = Table(transaction, source[0], record, reader or transaction, 0)
        pairs = Pairs(context, source[1], table, nullable=False)

        def translated() -> Evaluator | None:
            binder = Binder(context, call.settings.expression_steps_max, _no_subquery)
            try:
                node = binder.bind(where, 0, Names(Nest(context, None), members=[pairs]))
                return None if node.contains & VOLATILE else Evaluator(context, [node])
            except Error:  # such as a name that means another thing in a query with several sources
                return None

        condition = await time_slices.aside(call.work, 4 * len(where.steps), translated)
        if condition is None:
            return None
        scan = Scan(context, table, pairs.keys, pairs.entries)
        scan.path = path
        scan.need(frozenset(pairs.slots))
        context.prepare()
        return cls(scan, condition)

    async def pages(self, order: Order = "key", *, may_stop: bool = False) -> AsyncIterator[Page]:
        scan = self._scan
        scan.order, scan.may_stop = "reverse" if order == "reverse" else "key", may_stop
        slots = [scan.keys, scan.entries]
        async for whole in scan.run():
            terms = self._condition.terms(whole)
            found = None if terms is None else await terms.passing(whole)
            kept = whole if found is None else whole.take(found[0].nonzero()[0], slots)
            async for batch in kept.listed(slots, scan.work):
                yield Page(batch[scan.keys], batch[scan.entries])
