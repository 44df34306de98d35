"""An executor without any port, for quick tests of the pipeline's stages."""

from __future__ import annotations

import logging
import math

import pytest
from kvql_server.catalog.auth import LOCAL, Principal
from kvql_server.executor import Executor, Lane, Pages, Work, rules
from kvql_server.system.settings import Settings
from msgspec.structs import force_setattr

from kvql import errors, parse_statement
from kvql.compiler import compile_statement
from kvql.v1 import kvql_pb2 as pb
from tests.server.engines.oracle import Oracle

ANN = Principal("ann", local=True)
PEER = "192.0.2.1:5000"
"""Only a text for the audit log. Nothing connects to it."""


def request_of(statement: str | pb.Request) -> pb.Request:
    return compile_statement(parse_statement(statement)) if isinstance(statement, str) else statement


def denial() -> errors.Error:
    return errors.error(errors.PERMISSION_DENIED, "refused")


class Stages:
    """One lane of the user ann in the namespace ``main``. ``submitted`` lists what the rules have seen."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
        self.executor = Executor(Oracle(), settings=Settings(slow_statement_s=0), start_namespace="main")
        self.pipeline = self.executor.pipeline
        self.figures = self.executor.sessions.figures
        self.lane = Lane("main", peer=PEER)
        self.submitted: list[rules.Submission] = []
        monkeypatch.setattr(rules, "RULES", [*rules.RULES, self.submitted.append])
        self._caplog = caplog
        caplog.set_level(logging.INFO, "kvql")

    def call(self, statement: str | pb.Request = "GET a"):
        return self.executor.call(request_of(statement), self.lane, ANN, Work(math.inf))

    async def run(self, *statements: str | pb.Request):
        """Execute statements, and return the last result with all its rows."""
        for statement in statements:
            result = await self.executor.execute(request_of(statement), self.lane, ANN, Work(math.inf))
            if isinstance(result.rows, Pages):
                result.rows = [row async for page in result.rows for row in page]
        return result

    async def run_elsewhere(self, statement: str) -> None:
        await self.executor.execute(request_of(statement), Lane("main"), LOCAL, Work(math.inf))

    async def failure(self, statement: str | pb.Request) -> str:
        with pytest.raises(errors.Error) as raised:
            await self.run(statement)
        return raised.value.sqlstate

    def configure(self, **settings) -> None:
        """Change settings, as SIGHUP does."""
        for name, value in settings.items():
            force_setattr(self.executor.settings, name, value)
        self.pipeline.policy.renew()

    def refuse(self, condition) -> None:
        @rules.rule
        def refuse(statement):
            if condition(statement):
                raise denial()

    def logged(self, logger: str = "kvql.audit") -> list[dict]:
        """Return the fields of the entries since the last call. Each has its message under ``action``."""
        entries = [{"action": one.message, **one.fields} for one in self._caplog.records if one.name == logger]
        self._caplog.clear()
        return entries

    def audited(self) -> list[tuple[str, str, str]]:
        return [(one["action"], one["result"], one.get("what", "")) for one in self.logged()]


@pytest.fixture
def stages(monkeypatch, caplog) -> Stages:
    return Stages(monkeypatch, caplog)
