"""Read and write settings files, in which each top-level member becomes a pair.

Start with ``rows`` for IMPORT and queries, or with ``writing`` for EXPORT. The formats are in ``env_format``,
``properties_format``, ``toml_format`` and ``yaml_format``.

Libraries parse the files, and each format's module adds what their defaults lack: it quotes every string that it
writes, and never changes a value without saying so. ``remarks`` collects these changes as notices.

Notices and errors name lines and keys, but never quote a value. Any value may be a secret, and a reader doesn't know
where it will be stored.
"""

from __future__ import annotations

from collections.abc import Iterator
from importlib import import_module
from typing import Any, Final, NamedTuple, Protocol, cast

from kvql import errors
from kvql.errors import Error
from kvql.files.settings.remarks import Remarks
from kvql.support.packages import install_hint

BYTES_MAX: Final = 16 << 20
"""The maximum size of a settings file, which is read as a whole."""


class Setting(NamedTuple):
    line: int
    key: str
    json: str
    """The value as JSON text, so that a number keeps its digits."""


class Format(Protocol):
    """The module of a format."""

    def read(self, text: str, remarks: Remarks) -> Iterator[Setting]:
        """Yield the top-level members of a text whose lines end with LF."""

    def write(self, members: dict[str, Any], remarks: Remarks) -> str:
        """Return the text of a file. The values are decoded JSON."""


def module_of(form: str) -> Format:
    """Return the module of a format. Raise 0A000 if its library is not installed."""
    try:
        return cast("Format", import_module(f"{__name__}.{form}_format"))
    except ModuleNotFoundError:
        raise needs_extra(f"the {form} format") from None


def needs_extra(subject: str) -> Error:
    message = f"{subject} requires a Python package that is not installed"
    hint = install_hint("javaproperties", "python-dotenv", "'ruamel.yaml<0.20'", "tomli-w")
    return errors.error(errors.NOT_SUPPORTED, message, hint=hint)
