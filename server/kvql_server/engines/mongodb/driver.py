"""Carry out the calls of ``database`` with PyMongo. ``docs/internals/format/mongodb.md`` explains the fields of the
documents."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC
from typing import Any, Final

import pymongo
from bson import MaxKey
from msgspec.structs import replace
from pymongo import errors

from kvql_server.engines import base, formats
from kvql_server.engines.mongodb.address import Address
from kvql_server.engines.mongodb.conditions import TYPES, Document, needed, reaches_last_test, value_of, within
from kvql_server.engines.mongodb.database import RESTORED, Choice, Header, Newest, Pair, Replaced, Silent, Totals
from kvql_server.engines.mongodb.linearizable import Linearizable
from kvql_server.engines.mongodb.records import Record, Span, as_record, encode
from kvql_server.engines.peers import Summary

_LOG: Final = logging.getLogger("kvql.server")
CALL_S: Final = 8
"""After so many seconds without an answer, a call is given up and sent again."""
_LONG_CALL_S: Final = 600
_OPTIONAL_CALL_S: Final = 1
"""The time for a call that only saves work. It may have to pass any number of removals."""
_END_SEEN_S: Final = 0.5
"""No log can be restored or deleted within this time."""
_CONVERSION: Final = 1 << 62
"""The record of a conversion has this plus the new format in place of its slot. To releases before format 6, that is a
gap in the log, at which they stop."""
_ANSWER_BYTES: Final = 2 << 20
"""A scan returns no further document after so many bytes."""
_WRITES_MAX, _WRITE_BYTES = 1000, 8 << 20
_RECORDS_MAX, _MARKS_MAX = 256, 10_000
_MAJORITY: Final = {"w": "majority"}
_DUPLICATE, _INVALID, _OTHER_COLLECTION = 11000, 121, 361
_CHANGED_ID: Final = 66
_DENIED: Final = {13: "Unauthorized", 18: "AuthenticationFailed", 8000: "AtlasError"}
"""MongoDB's codes for a missing right and a failed login."""
_FULL: Final = {14031: "OutOfDiskSpace", 12501: "QuotaExceeded"}
_WARN_S: Final = 60.0
_INDEXES: Final = {"log": [{"t": 1, "_id": 1}, {"last": 1}], "pairs": [{"x": 1}, {"d": 1}], "history": [{"u": 1}]}
_SHARDED: Final = ("pairs", "history")


def _name_of(error: Mapping[str, Any]) -> str:
    return str(error.get("codeName") or f"error {error.get('code')}")


def _named(index: Mapping[str, int]) -> str:
    return min(index.keys() - {"_id"})


def _in_history(place: str, until: int) -> str:
    return f"{place}\0{until:016x}"


def _history_edge(edge: str) -> str:
    """The revision follows the key, so a range that begins or ends right after a key must do so later here."""
    return edge[:-1] + "\1" if edge.endswith("\0") and edge.count("\0") > 1 else edge


class Driver:
    def __init__(self, address: Address) -> None:
        try:
            self._client: pymongo.AsyncMongoClient[Document] = pymongo.AsyncMongoClient(
                address.servers, appname="kvql", timeoutMS=CALL_S * 1000, retryReads=False, retryWrites=False,
                **address.options,
            )  # fmt: skip
        except (errors.PyMongoError, ValueError, OSError) as e:
            raise base.BadAddress(str(e)) from None
        self._name, self._database = address.name, self._client[address.database]
        self._seen: dict[str, Any] = {}
        """For ``log`` and for ``pairs``: the cluster time that a member must have reached before it answers a read."""
        self._uuids: dict[str, Any] = {}
        self.failed: str | None = None
        self._warn_at_s = 0.0
        self._linearizable = Linearizable(self._command, self._flush_journal)
        self._end_seen_at = 0.0
        """When the log last ended as expected. This is the system's time, which goes on while the machine sleeps."""

    # ── commands ──────────────────────────────────────────────────────────────────────────────────────────────

    @contextmanager
    def _translated(self) -> Iterator[None]:
        try:
            yield
        except errors.PyMongoError as e:
            self._end_seen_at = 0.0
            cause = ""
            if isinstance(e, errors.OperationFailure) and not e.timeout:
                answer = {"code": e.code, "errmsg": str(e), **(e.details or {})}
                self._check_lasting(answer)
                cause = _name_of(answer)
            raise Silent(str(e).partition(", Topology Description")[0], cause) from e

    def _check_lasting(self, error: Mapping[str, Any]) -> None:
        """Raise ``Unreachable`` for an error of MongoDB that a repeat would get again."""
        code = error["code"]
        if code == _OTHER_COLLECTION:
            self.failed = RESTORED
            raise base.Unreachable(RESTORED)
        if code not in _DENIED and code not in _FULL:
            return
        what = "MongoDB has no space left" if code in _FULL else "MongoDB denied access"
        cause = f"{what} ({(_DENIED | _FULL)[code]})"
        if time.monotonic() >= self._warn_at_s:
            self._warn_at_s = time.monotonic() + _WARN_S
            _LOG.warning("%s", cause)  # MongoDB's message can quote the command, with its values
        raise base.Refused(f"{what}: {error['errmsg']}", cause, is_full=code in _FULL) from None

    def _attached(self, command: Document) -> Document:
        """Let MongoDB refuse a command if its collection is not the one that ``attach`` has seen."""
        uuid = self._uuids.get(next(iter(command.values())))
        return command if uuid is None else command | {"collectionUUID": uuid}

    def _saw(self, what: str, reply: Mapping[str, Any]) -> None:
        self._seen[what] = max(reply["operationTime"], self._seen.get(what, reply["operationTime"]))

    def _concern(self, what: str) -> Document:
        after = {"afterClusterTime": self._seen[what]} if what in self._seen else {}
        return {"readConcern": {"level": "majority" if what == "log" else "local", **after}}

    async def _command(self, command: Document, *, attached: bool = True) -> Document:
        with self._translated():
            return await self._database.command(self._attached(command) if attached else command)

    async def _flush_journal(self) -> None:
        nothing = {"q": {"_id": -1}, "limit": 1}
        with suppress(errors.PyMongoError):  # the read then waits for the timer, or reports the cause
            await self._database.command({"delete": "log", "deletes": [nothing], "writeConcern": {"w": 1, "j": True}})

    async def _read(self, command: Document, what: str = "pairs", size_of: str = "") -> tuple[list[Document], bool]:
        """Return the documents of a cursor, and whether more may follow. ``size_of`` names the field whose bytes end
        the reading early."""
        found, size = [], 0
        with self._translated():
            async with await self._database.cursor_command(self._attached(command) | self._concern(what)) as cursor:
                async for document in cursor:
                    found.append(document)
                    if size_of and (size := size + len(document[size_of])) > _ANSWER_BYTES:
                        return found, True
        return found, len(found) == command.get("limit")

    async def _find(self, collection: str, condition: Document, field: str, **more: Any) -> list[Document]:
        command = {"find": collection, "filter": condition, "projection": {field: 1}, "batchSize": 100_000, **more}
        return (await self._read(command, "log" if collection == "log" else "pairs"))[0]

    async def _change(self, command: Document) -> list[int]:
        """Write, and return the positions of the writes that met a duplicate key, a validator or a guard."""
        reply = await self._write(command)
        return [one["index"] for one in reply.get("writeErrors", ())]

    async def _write(self, command: Document) -> Document:
        if self._uuids and not self._client.topology_description.has_writable_server():
            # PyMongo would wait for one. It may come back with older data, so the caller must check the log first.
            raise Silent("no primary is available")
        reply = await self._command({**command, "ordered": command.get("ordered", False), "writeConcern": _MAJORITY})
        failures = reply.get("writeErrors", ())
        wrong = [one for one in failures if one["code"] not in (_DUPLICATE, _INVALID, _CHANGED_ID)]
        for one in wrong:
            self._check_lasting(one)
        if wrong or "writeConcernError" in reply:
            first = wrong[0] if wrong else reply["writeConcernError"]
            raise Silent(first["errmsg"], _name_of(first))
        return reply

    # ── the store ─────────────────────────────────────────────────────────────────────────────────────────────

    async def now(self) -> int:
        return int((await self._command({"hello": 1}))["localTime"].replace(tzinfo=UTC).timestamp() * 1_000_000)

    async def header(self) -> Header | None:
        hello = await self._command({"hello": 1})
        if "setName" not in hello and hello.get("msg") != "isdbgrid":
            raise base.Unusable(
                f"{self._name} is a standalone mongod, but KVQL requires a replica set; "
                "start it with --replSet, and run rs.initiate()"
            )
        reply = await self._linearizable.find("store", "kvql")
        self._saw("log", reply)
        self._saw("pairs", reply)
        found = reply["cursor"]["firstBatch"]
        return Header(*[found[0].get(name) for name in Header._fields]) if found else None

    async def create(self, header: Header, first: Record | None) -> None:
        with self._translated(), pymongo.timeout(_LONG_CALL_S):
            for name in await self._database.list_collection_names():
                if await self._database[name].find_one({"_id": {"$ne": 0}} if name == "log" else {}, {"_id": 1}):
                    if await self.header() is not None:
                        return
                    raise base.Unusable(f"{self._name} contains other data ({name}); use a new database")
            for name, indexes in _INDEXES.items():
                listed = [{"key": key, "name": _named(key), "sparse": name == "pairs"} for key in indexes]
                await self._command({"createIndexes": name, "indexes": listed, "writeConcern": _MAJORITY})
            for name in await self.unsharded():
                await self.shard(name)
            if first is not None:
                await self.append(first)
            await self._change({"insert": "store", "documents": [{"_id": "kvql", **header._asdict()}]})

    async def attach(self) -> None:
        with self._translated():
            uuids = {one["name"]: one["info"].get("uuid") async for one in await self._database.list_collections()}
            for name, indexes in _INDEXES.items():
                # mongorestore creates the indexes after it has inserted all documents
                if missing := {*map(_named, indexes)} - {*await self._database[name].index_information()}:
                    raise base.Unusable(
                        f"index {min(missing)} on collection {name} is missing from {self._name}; "
                        "wait for any running restore to finish, or restore all collections with their indexes"
                    )
        self._uuids = uuids

    async def unsharded(self) -> list[str]:
        if (await self._command({"hello": 1})).get("msg") != "isdbgrid":
            return []
        return [name for name in _SHARDED if not (await self._command({"collStats": name}, attached=False))["sharded"]]

    async def shard(self, name: str) -> None:
        with self._translated(), pymongo.timeout(_LONG_CALL_S):
            await self._client.admin.command("shardCollection", f"{self._database.name}.{name}", key={"_id": 1})

    async def other_shards(self) -> list[str]:
        used = dict(await self.shards())
        if not used:
            return []
        with self._translated():
            listed = (await self._client.admin.command("listShards"))["shards"]
        return [one["_id"] for one in listed if one["_id"] not in used and not one.get("draining")]

    async def move(self, place: str, shard: str) -> None:
        rest = {"min": {"_id": place}, "max": {"_id": MaxKey()}, "toShard": shard}
        with self._translated(), pymongo.timeout(_LONG_CALL_S):
            for name in _SHARDED:
                await self._client.admin.command({"moveRange": f"{self._database.name}.{name}", **rest})

    async def upgrade(self, format: int) -> None:
        while not await self._append_conversion(format):
            pass  # a server that still runs has taken the slot
        await self._change({"update": "store", "updates": [{"q": {"_id": "kvql"}, "u": {"$max": {"format": format}}}]})

    async def save(self, slot: int, checkpoint: bytes) -> None:
        update = {"q": {"_id": "kvql", "slot": {"$lt": slot}}, "u": {"$set": {"slot": slot, "checkpoint": checkpoint}}}
        await self._change({"update": "store", "updates": [update]})

    async def shards(self) -> list[tuple[str, int]]:
        command = {"aggregate": "pairs", "pipeline": [{"$collStats": {"count": {}}}], "cursor": {}}
        found = (await self._command(command, attached=False))["cursor"]["firstBatch"]
        return sorted([(one["shard"], one["count"]) for one in found if "shard" in one])

    async def close(self) -> None:
        await self._linearizable.close()
        with suppress(errors.PyMongoError, TimeoutError):
            await asyncio.wait_for(self._client.close(), 1)

    # ── the log ───────────────────────────────────────────────────────────────────────────────────────────────

    async def append(self, record: Record, after_time: int | None = None) -> bool:
        storages = list({storage for group in record.groups for storage in group.sizes})
        document = {"_id": record.slot, "last": record.last, "t": record.time, "s": storages, "b": encode(record)}
        if storages:
            document["todo"] = True
        if after_time is None:
            return not await self._change({"insert": "log", "documents": [document]})
        # An insert can have no condition, but ordered updates stop at the first error. The first one changes nothing
        # if it finds the record before, and otherwise fails, because it would change an _id. The second one inserts.
        guard = {"q": {"_id": record.slot - 1, "t": after_time}, "u": {"$setOnInsert": {"_id": -1}}, "upsert": True}
        insert = {"q": {"_id": record.slot, "t": {"$exists": False}}, "u": document, "upsert": True}
        return not await self._change({"update": "log", "updates": [guard, insert], "ordered": True})

    async def _append_conversion(self, format: int) -> bool:
        """Append a record that older servers cannot pass. They read the header only at their start."""
        [last] = await self._find("log", {}, "b", sort={"_id": -1}, limit=1)
        record = replace(self._record_of(last), slot=_CONVERSION + format, groups=[])
        document = {"_id": last["_id"] + 1, "last": record.last, "t": record.time, "s": [], "b": encode(record)}
        return not await self._change({"insert": "log", "documents": [document]})

    def _record_of(self, document: Document) -> Record:
        record = as_record(document["b"])
        if (format := record.slot - _CONVERSION) > formats.MONGODB:
            self.failed = str(base.NewerFormat.of("the store", format, formats.MONGODB))
            raise base.Unreachable(self.failed)
        record.slot = int(document["_id"])
        return record

    async def newest(self, slot: int, time: int) -> Newest:
        # slots have no gaps, so the log ends where the next one is free
        reply = await self._linearizable.find("log", slot + 1, projection={"t": 1})
        self._saw("log", reply)
        [found] = reply["cursor"]["firstBatch"] or await self._last_if_due(slot) or [{"_id": slot, "t": time}]
        now = reply["operationTime"].time * 1_000_000  # the read has written to the oplog
        return Newest(found["_id"], found["t"], now)

    async def _last_if_due(self, slot: int) -> list[Document]:
        """Read the last record, unless this has just happened. A slot is also free after a restore or its deletion."""
        begun_at = time.time()
        if abs(begun_at - self._end_seen_at) < _END_SEEN_S:
            return []
        found = await self._find("log", {}, "t", sort={"t": -1, "_id": -1}, limit=1)  # times never fall
        self._end_seen_at = begun_at if found and found[0]["_id"] == slot else 0.0
        return found or [{"_id": -1, "t": 0}]

    async def time_of(self, revision: int) -> int | None:
        found = await self._find("log", {"last": {"$gte": revision}}, "t", sort={"last": 1}, limit=1)
        return int(found[0]["t"]) if found else None

    async def _records(self, condition: Document, order: str, direction: int = 1) -> tuple[list[Record], bool]:
        command = {"find": "log", "filter": condition, "projection": {"b": 1}, "sort": {order: direction}}
        found, more = await self._read(command | {"limit": _RECORDS_MAX, "batchSize": _RECORDS_MAX}, "log", "b")
        return list(map(self._record_of, found)), more

    async def records(self, after: int, time: int = -1) -> tuple[list[Record], bool]:
        return await self._records({"_id": {"$gte": after}, "$nor": [{"_id": after, "t": time}]}, "_id")

    async def records_of(
        self, storage: str, after: int, until: int, reverse: bool = False
    ) -> tuple[list[Record], bool]:
        return await self._records({"last": {"$gt": after, "$lte": until}, "s": storage}, "last", -1 if reverse else 1)

    async def record_at(self, time: int) -> tuple[int, int, int] | None:
        more = {"sort": {"t": -1, "_id": -1}, "limit": 1, "projection": {"last": 1, "t": 1}}
        found = await self._find("log", {"t": {"$lte": time}}, "last", **more)
        return (found[0]["_id"], found[0]["last"], found[0]["t"]) if found else None

    async def marks(self, after: int) -> list[tuple[int, bool]]:
        command = {"find": "log", "filter": {"_id": {"$gt": after}}, "projection": {"todo": 1}, "sort": {"_id": 1}}
        reply = await self._command(command | {"batchSize": _MARKS_MAX, "singleBatch": True} | self._concern("log"))
        self._saw("pairs", reply)
        return [(one["_id"], "todo" not in one) for one in reply["cursor"]["firstBatch"]]

    async def mark(self, slots: Sequence[int]) -> None:
        update = {"q": {"_id": {"$in": slots}}, "u": {"$unset": {"todo": 1}}, "multi": True}
        await self._change({"update": "log", "updates": [update]})

    # ── pairs and their history ───────────────────────────────────────────────────────────────────────────────

    async def write(self, pairs: Sequence[Pair], history: Sequence[Replaced]) -> None:
        for some in _portions(list(map(_history_document, history))):
            await self._change({"insert": "history", "documents": some})
        # a duplicate key does not prove that the stored pair is newer: an older one may just have been inserted
        again: list[Document] = []
        for some in _portions([_document(pair) for pair in pairs if pair.is_new]):
            again += [some[at] for at in await self._change({"insert": "pairs", "documents": some})]
        for some in _portions([_document(pair) for pair in pairs if not pair.is_new]):
            again += [some[at] for at in await self._replace(some, upsert=True)]
        for some in _portions(again):
            await self._replace(some, upsert=False)

    async def _replace(self, documents: list[Document], *, upsert: bool) -> list[int]:
        updates = [{"q": {"_id": one["_id"], "r": {"$lt": one["r"]}}, "u": one, "upsert": upsert} for one in documents]
        return await self._change({"update": "pairs", "updates": updates})

    async def rewrite(self, pairs: Sequence[tuple[bytes, Pair]]) -> int:
        return await self._swap("pairs", [(old, _document(pair)) for old, pair in pairs])

    async def rewrite_history(self, history: Sequence[tuple[bytes, Replaced]]) -> int:
        return await self._swap("history", [(old, _history_document(new)) for old, new in history])

    async def _swap(self, name: str, changes: list[tuple[bytes, Document]]) -> int:
        """Replace the documents that still have the old states, and return their number."""
        documents = {document["_id"]: document for _, document in changes}
        count = 0
        for some in _portions([{"_id": document["_id"], "e": old} for old, document in changes], copies=4):
            updates = [{"q": same, "u": documents[same["_id"]]} for same in some]
            count += (await self._write({"update": name, "updates": updates}))["n"]
        return count

    async def rewrite_record(self, record: Record) -> bool:
        # A record can be too large to send twice, so this compares a counter. None matches a missing field.
        same = {"_id": record.slot, "t": record.time, "w": record.edits or None}
        edited = replace(record, edits=record.edits + 1)
        update = {"q": same, "u": {"$set": {"b": encode(edited), "w": edited.edits}}}
        reply = await self._write({"update": "log", "updates": [update]})
        return bool(reply["n"])

    async def seal(self, revision: int) -> None:
        with pymongo.timeout(_LONG_CALL_S):
            await self._raise_fence("pairs", "r", "$gt", revision)
            await self._raise_fence("history", "u", "$gt", revision)

    async def _raise_fence(self, name: str, field: str, operator: str, limit: int) -> None:
        """Set a validator that refuses new documents with a lower value in a field, unless a stricter one is set."""
        with self._translated():
            options = await self._database[name].options()
        # Setting the same limit again ensures that a majority has it, even if an earlier attempt was interrupted.
        limit = max(limit, options.get("validator", {}).get(field, {}).get(operator, limit))
        fence = {"validator": {field: {operator: limit}}, "validationLevel": "moderate", "writeConcern": _MAJORITY}
        if "writeConcernError" in (reply := await self._command({"collMod": name, **fence})):
            raise Silent(reply["writeConcernError"]["errmsg"])

    async def remove(self, pairs: Sequence[tuple[str, int]], history: Sequence[Replaced]) -> None:
        conditions: dict[str, list[Document]] = {
            "history": [{"_id": _in_history(old.place, old.until)} for old in history],
            "pairs": [{"_id": place, "r": revision} for place, revision in pairs],
        }
        for name, some in conditions.items():
            if some:
                await self._change({"delete": name, "deletes": [{"q": one, "limit": 1} for one in some]})

    async def remove_cleared(self, cleared: Sequence[tuple[Span, int]]) -> None:
        with pymongo.timeout(_LONG_CALL_S):
            for span, revision in cleared:
                # a deletion can miss documents whose range moves meanwhile, and these would become pairs again
                while await self._find("pairs", condition := within(span) | {"r": {"$lt": revision}}, "_id", limit=1):
                    await self._change({"delete": "pairs", "deletes": [{"q": condition, "limit": 0}]})

    async def get(self, places: Sequence[str]) -> dict[str, bytes]:
        found = await self._find("pairs", {"_id": places[0] if len(places) == 1 else {"$in": places}}, "e")
        return {one["_id"]: one["e"] for one in found}

    async def scan(self, span: Span, choice: Choice, limit: int, reverse: bool) -> tuple[dict[str, bytes], bool]:
        condition = needed(span, choice)
        if not choice.needs_removals:
            with suppress(Silent), pymongo.timeout(_OPTIONAL_CALL_S):
                return await self._scan(condition | {"d": {"$not": {"$lte": choice.revision}}}, limit, reverse)
        return await self._scan(condition, limit, reverse)

    async def _scan(self, condition: Document, limit: int, reverse: bool) -> tuple[dict[str, bytes], bool]:
        command: Document = {"find": "pairs", "filter": condition, "projection": {"e": 1}, "hint": {"_id": 1}}
        command |= {"sort": {"_id": -1 if reverse else 1}, "limit": limit, "batchSize": limit}
        found, more = await self._read(command, "pairs", "e")
        return {one["_id"]: one["e"] for one in found}, more

    async def count(self, spans: Sequence[Span], limit: int, since: int | None) -> int:
        condition: Document = {"$or": list(map(within, spans))}
        if since is not None:
            condition |= {"r": {"$gte": since}, "d": {"$exists": False}}
        command = {"count": "pairs", "query": condition, "limit": limit, "hint": {"_id": 1}}
        with pymongo.timeout(_OPTIONAL_CALL_S):
            return int((await self._command(command, attached=False))["n"])

    async def boundary(self, span: Span, count: int, reverse: bool) -> str | None:
        found = await self._find("pairs", within(span), "_id", sort={"_id": -1 if reverse else 1}, skip=count, limit=1)
        return found[0]["_id"] if found else None

    async def witness(self, span: Span, choice: Choice, without: Sequence[str]) -> str | None:
        settled = {"r": {"$gte": choice.since, "$lte": choice.revision}, "x": {"$exists": False}}
        parts = [within(span), {"_id": {"$nin": without}}, settled, reaches_last_test(choice)]
        found = await self._find("pairs", {"$and": parts}, "_id", limit=1, hint={"_id": 1})
        return found[0]["_id"] if found else None

    async def totals(
        self, span: Span, choice: Choice, by: Sequence[str], summed: Sequence[str], without: Sequence[str]
    ) -> Totals:
        typed = [(test.field, TYPES[type(test.constants[0])]) for test in choice.tests]
        typed += [(name, TYPES[int] + TYPES[str]) for name in by] + [(name, TYPES[int]) for name in summed]
        usual = [{"$lte": ["$r", choice.revision]}, {"$eq": [{"$type": "$x"}, "missing"]}]
        usual += [
            {"$eq": [{"$type": "$d"}, "missing"]},
            *[{"$in": [{"$type": value_of(n, choice)}, types]} for n, types in typed],
        ]
        # each unusual pair forms a group of its own, named by its place
        group: Document = {"_id": {"$cond": [{"$and": usual}, [value_of(name, choice) for name in by], "$_id"]}}
        group |= {"n": {"$sum": 1}, "first": {"$min": "$_id"}}
        for at, name in enumerate(summed):
            number = {"$convert": {"input": value_of(name, choice), "to": "decimal", "onError": 0}}
            group[f"s{at}"] = {"$sum": number}  # exact up to 34 digits
        stages = [{"$match": {"$and": [needed(span, choice), {"_id": {"$nin": without}}]}}, {"$group": group}]
        found, _ = await self._read({"aggregate": "pairs", "pipeline": stages, "cursor": {"batchSize": 100_000}})
        out = Totals([], [one["_id"] for one in found if type(one["_id"]) is str])
        for one in found:
            if type(one["_id"]) is list:
                totals = {name: int(one[f"s{at}"].to_decimal()) for at, name in enumerate(summed)}
                values = tuple([value if type(value) is str else int(value) for value in one["_id"]])
                out.groups.append((one["first"], Summary(values, int(one["n"]), totals)))
        return out

    async def expiring(self, span: Span, after: int, until: int, limit: int) -> list[tuple[int, str]]:
        condition = within(span) | {"x": {"$gt": after, "$lte": until}}
        found = await self._find("pairs", condition, "x", sort={"x": 1}, limit=limit, hint="x")
        return [(int(one["x"]), one["_id"]) for one in found]

    async def unexpire(self, places: Sequence[str], revision: int) -> None:
        # without its fields, the document is always left to KVQL
        update = {"q": {"_id": {"$in": places}, "r": {"$lte": revision}}, "u": {"$unset": {"x": 1, "f": 1}}}
        await self._change({"update": "pairs", "updates": [update | {"multi": True}]})

    async def earlier(self, places: Sequence[str], revision: int) -> dict[str, bytes]:
        later = [within((_in_history(place, revision + 1), place + "\1")) for place in places]
        found = await self._find("history", {"$or": later, "r": {"$lte": revision}}, "e", limit=len(places))
        return {one["_id"].rpartition("\0")[0]: one["e"] for one in found}

    async def history(self, span: Span, revision: int, after: tuple[str, int], limit: int) -> list[Replaced]:
        low, high = map(_history_edge, span)
        condition = {"_id": {"$gte": low, "$gt": _in_history(*after), "$lt": high}, "r": {"$lte": revision}}
        return await self._history(condition, limit)

    async def history_of(self, places: Sequence[str], after: tuple[str, int]) -> list[Replaced]:
        # MongoDB plans a query much faster if it consists of nothing but ranges, so each range gets its own start.
        starts = [max((place, 0), after) for place in places if place >= after[0]]
        ranges = [{"_id": {"$gt": _in_history(place, until), "$lt": place + "\1"}} for place, until in starts]
        return await self._history({"$or": ranges}, _WRITES_MAX)

    async def _history(self, condition: Document, limit: int) -> list[Replaced]:
        more = {"sort": {"_id": 1}, "hint": {"_id": 1}, "limit": limit, "batchSize": limit}
        found, _ = await self._read({"find": "history", "filter": condition, **more}, "pairs", "e")
        return [Replaced(one["_id"].rpartition("\0")[0], one["r"], one["u"], one["e"]) for one in found]

    async def delete(self, slot: int, horizon: int, cleared: Sequence[tuple[Span, int]]) -> None:
        deleted = [("log", {"_id": {"$lt": slot}}), ("history", {"u": {"$lte": horizon}})]
        deleted += [("pairs", {"d": {"$lte": horizon}})]
        with pymongo.timeout(_LONG_CALL_S):
            await self._raise_fence("log", "_id", "$gte", slot)
            await self._raise_fence("pairs", "r", "$gt", horizon)
            for name, condition in deleted:
                await self._change({"delete": name, "deletes": [{"q": condition, "limit": 0}]})
        await self.remove_cleared(cleared)


def _document(pair: Pair) -> Document:
    document = {"_id": pair.place, "r": pair.revision, "e": pair.state}
    if pair.is_removed:
        document["d"] = pair.revision
    if pair.expires_at is not None:
        document["x"] = pair.expires_at
    if pair.fields:
        document["f"] = pair.fields
    return document


def _history_document(old: Replaced) -> Document:
    return {"_id": _in_history(old.place, old.until), "r": old.revision, "u": old.until, "e": old.state}


def _portions(documents: list[Document], copies: int = 2) -> Iterator[list[Document]]:
    """Split documents into lists that fit into one command, where each state may take ``copies`` times its size."""
    start = size = 0
    for at, document in enumerate(documents):
        more = copies * len(document["e"]) + 8 * len(document["_id"])  # the copied fields, and the filter of an update
        if at > start and (at - start == _WRITES_MAX or size + more > _WRITE_BYTES):
            yield documents[start:at]
            start, size = at, 0
        size += more
    if documents:
        yield documents[start:]
