"""Build commands for hints from the parts of a command line that has failed."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from kvql.errors import Error
from kvql.language.names import sql_table
from kvql.support.redaction import redact
from kvql.transport.target import parse_target


@dataclass(frozen=True)
class CommandLine:
    """The parts of a command line from which advice builds a command that runs as printed.

    A command never repeats a password or a value, because errors end up in logs. It has a placeholder instead.
    """

    target: str | None
    key_command: str = ""
    operands: Sequence[str] = ()
    words: Sequence[str] = ()
    """The whole command line, without the name of the program."""

    @property
    def shown_target(self) -> str:
        """The target as a word for the shell, or a placeholder if it is missing or contains a password."""
        return shlex.quote(self.target) if self.target and redact(self.target) == self.target else "TARGET"

    @property
    def is_folder(self) -> bool:
        target = self.target or ""
        return bool(target) and not target.startswith("@") and ":" not in target

    @property
    def namespace(self) -> str:
        """The target's namespace as a statement spells it, or a placeholder. A guess could name other data."""
        with suppress(Error):
            if name := "main" if self.is_folder else parse_target(self.target or "").namespace:
                return sql_table(name)
        return "NAMESPACE_NAME"

    def in_namespace(self, name: str) -> CommandLine:
        """Return the line with another namespace in its target. A target such as ``@prod`` becomes a placeholder."""
        from urllib.parse import quote

        target = self.target or ""
        if self.is_folder:
            return replace(self, target=f"kvql+file:{quote(target)}?ns={quote(name)}")
        if target.startswith("kvql+"):
            return replace(self, target=f"{target.partition('?')[0]}?ns={quote(name)}")
        host = target.removeprefix("kvql://").partition("/")[0] if target.startswith("kvql://") else "USER@HOST:7443"
        return replace(self, target=f"kvql://{host}/{quote(name)}")

    def command(self, *words: str) -> str:
        """Return the command that has these words after the target."""
        return " ".join(["kvql", self.shown_target, *map(shlex.quote, words)])

    def running(self, statement: str) -> str:
        """Return the command that runs a statement on the target."""
        needs_escapes = not set(statement).isdisjoint('"$`\\!')
        text = shlex.quote(statement) if needs_escapes else f'"{statement}"'
        return f"kvql {self.shown_target} -c {text}"
