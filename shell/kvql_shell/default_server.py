"""The defaults for ``kvql --username NAME`` without a target, which logs in to the server on this machine."""

from __future__ import annotations

import os
import re
import unicodedata
from typing import TYPE_CHECKING, Final

from kvql import ast
from kvql.language.names import NAME_LENGTH_MAX
from kvql.transport.target import PORT

if TYPE_CHECKING:
    from kvql.client import Client

URL: Final = f"kvql://localhost:{PORT}"
_CA: Final = os.path.join("certs", "ca.pem")
_MAIN: Final = "main"


def certificate() -> str | None:
    """Return the CA certificate that ``kvql-server certs`` has created in the working directory, if there is one.

    Anyone could have put it there, so it must never be trusted for a server on another machine.
    """
    return _CA if os.path.isfile(_CA) else None


def start_namespace(client: Client) -> str:
    """Return ``main`` if the user has access to it, and otherwise a namespace that is named after the user."""
    # namespace names only allow ASCII letters and digits
    own = re.sub("[^A-Za-z0-9]", "", unicodedata.normalize("NFKD", client.user))[:NAME_LENGTH_MAX]
    if not own or _can_use_main(client):
        return _MAIN
    return own


def _can_use_main(client: Client) -> bool:
    if any(name == _MAIN for name, *_ in client.run(ast.ShowNamespaces()).rows):
        return True
    # Whoever writes to a new namespace first becomes its owner, so leave main to the administrators.
    return any(name == client.user and is_admin for name, is_admin, *_ in client.run(ast.ShowUsers()).rows)
