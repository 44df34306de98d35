"""Translate errors of the storage engine into errors for users."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from kvql import errors
from kvql.errors import Error
from kvql_server.engines import base, python_gc_tuning
from kvql_server.system.logs import logger


def memory_error(error: MemoryError) -> Error:
    """Return the error that the user gets if the process has run out of memory."""
    python_gc_tuning.shortages += 1
    hint = "give the process more memory, or make queries spill to disk sooner"
    return errors.out_of_memory(error, hint).limited_by("spill_bytes")


def engine_error(error: base.EngineError) -> Error:
    """Return the error that the user gets if the storage engine fails. The engine's own message may name files, so it
    goes only to the log."""
    if isinstance(error, base.StoreFull):
        return errors.error(
            errors.DISK_FULL,
            f"the store is full: {error}",
            hint="nothing was written; you can still read from the store",
        )
    if isinstance(error, base.Refused) and error.is_full:
        return engine_error(base.StoreFull(error.cause))
    if isinstance(error, base.Refused):
        hint = "nothing was written; check the logs of the KVQL server and the underlying database"
        return errors.error(errors.UNAVAILABLE, f"the server cannot use the store: {error.cause}", hint=hint)
    if isinstance(error, base.Unreachable):
        hint = "try again later, or connect to another server"
        return errors.error(errors.UNAVAILABLE, "the server cannot reach the store", hint=hint).about(retry_after_s=1)
    if isinstance(error, base.OutcomeUnknown) and isinstance(error.__cause__, base.Unreachable):
        cause = error.__cause__.cause if isinstance(error.__cause__, base.Refused) else "the store did not respond"
        message = f"{cause}; the write may or may not have been committed"
        return errors.error(
            errors.OUTCOME_UNKNOWN,
            message,
            hint="check whether the data was written, or retry with the same idempotency key",
        )
    if isinstance(error, base.OutcomeUnknown):
        return errors.error(
            errors.OUTCOME_UNKNOWN,
            "could not write to the log; the latest writes may or may not have been saved",
            hint="once the store has been reopened or the server restarted, check whether the data was written",
        )
    if isinstance(error, base.Busy):
        hint = "wait for the other process to finish its statement or transaction, or resume it if it is suspended"
        return errors.error(errors.LOCK_NOT_AVAILABLE, str(error), hint=hint)
    if isinstance(error, base.OlderRelease):
        hint = "nothing was written; stop that process or upgrade its KVQL, and then try again"
        return errors.error(errors.OBJECT_IN_USE, str(error), hint=hint)
    if isinstance(error, base.Locked):  # the store could not be reopened for its first write
        return errors.error(errors.CANNOT_CONNECT, str(error))
    if isinstance(error, base.Compacted):
        return errors.error(errors.COMPACTED, str(error))
    if isinstance(error, base.Closed):
        return errors.error(errors.SHUTTING_DOWN, "the store is closing")
    if isinstance(error, base.DamagedLayer):
        hint = (
            "restore a backup if you have one; otherwise, kvql-server verify --repair --discard-damaged DIR "
            "discards what can't be read and keeps the rest"
        )
        return errors.error(errors.CORRUPTED, str(error), hint=hint)
    logger("kvql.server").error("statement failed: %s", error)
    return errors.error(errors.CORRUPTED, "the data is damaged", hint="see the server's log")


@contextmanager
def about(item: int, part: int) -> Iterator[None]:
    """Let an error of the block say which part of the statement it is about, so that the client can mark it."""
    try:
        yield
    except Error as e:
        e.item, e.part = item, part
        raise


class NotAdmitted(Exception):
    """Tells a fast path that it has committed nothing, and that its statements must take the general path."""


class Restart(Exception):
    """Tells a statement to begin again. Outside a transaction, it also releases its locks."""
