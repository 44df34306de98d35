"""Choose the Content-Type with which a gateway serves a value by HTTP: by the type of the value, or by the ending of
its key, if the option ``types`` of the namespace allows that.

Browsers run scripts in HTML, XHTML, XML and SVG with the rights of the site that serves them. So these endings count
only if the option lists them."""

from __future__ import annotations

from typing import Any, Final

from kvql import errors
from kvql.language.names import nearest
from kvql.values import Json, display

NAME: Final = "name"
"""The first word of the option ``types``: the type follows from the key's ending."""
WITH_SCRIPTS: Final = {
    "htm": "text/html",
    "html": "text/html",
    "svg": "image/svg+xml",
    "xhtml": "application/xhtml+xml",
    "xml": "text/xml",
}
TEXT: Final = b"text/plain; charset=utf-8"
JSON: Final = b"application/json"
BYTES: Final = b"application/octet-stream"
_BY_ENDING: Final = {
    "avif": "image/avif",
    "bin": "application/octet-stream",
    "css": "text/css",
    "csv": "text/csv",
    "gif": "image/gif",
    "gz": "application/gzip",
    "ico": "image/x-icon",
    "jpeg": "image/jpeg",
    "jpg": "image/jpeg",
    "js": "text/javascript",
    "json": "application/json",
    "md": "text/markdown",
    "mjs": "text/javascript",
    "mp3": "audio/mpeg",
    "mp4": "video/mp4",
    "pdf": "application/pdf",
    "png": "image/png",
    "txt": "text/plain",
    "wasm": "application/wasm",
    "webmanifest": "application/manifest+json",
    "webm": "video/webm",
    "webp": "image/webp",
    "woff": "font/woff",
    "woff2": "font/woff2",
    "zip": "application/zip",
}


def read_option(value: Any) -> str:
    """Check the value of the option ``types``, such as ``name, html``, and return it in its usual form."""
    words = [word.strip().lower() for word in value.split(",")] if type(value) is str else []
    if not words or words[0] != NAME:
        raise errors.error(
            errors.INVALID, "the value of the types option must begin with 'name'", hint="use types = 'name'"
        )
    for word in words[1:]:
        if word not in WITH_SCRIPTS:
            near = nearest(word, list(WITH_SCRIPTS))
            raise errors.error(
                errors.INVALID,
                "the types option can list only the extensions of files that can run scripts",
                hint=f"did you mean {near}?"
                if near
                else f"choose from {', '.join(WITH_SCRIPTS)}; other known extensions are always enabled",
            )
    return ", ".join(dict.fromkeys(words))


def allows_scripts(types: str | None) -> bool:
    """Return whether the option ``types`` lists endings whose content can run scripts."""
    return types is not None and types != NAME


def by_ending(key: str, types: str) -> bytes | None:
    """Return the Content-Type for a key, or None if its ending does not decide. ``types`` is the option of the
    namespace, or empty."""
    _, dot, ending = key.rpartition(".")
    if not dot or not types:
        return None
    ending = ending.lower()
    found = _BY_ENDING.get(ending)
    if found is None and ending in types.split(", ")[1:]:
        found = WITH_SCRIPTS[ending]
    if found is None:
        return None
    is_text = found.startswith("text/") or ending in WITH_SCRIPTS
    return f"{found}; charset=utf-8".encode() if is_text else found.encode()


def encoded(value: Any) -> tuple[bytes, bytes]:
    """Return a value as the body of an answer, and the Content-Type that follows from its type."""
    if type(value) is str:
        return value.encode(), TEXT
    if type(value) is bytes:
        return value, BYTES
    if type(value) is Json:
        return value.text.encode(), JSON
    if value is None or type(value) is bool:
        return (b"null" if value is None else b"true" if value else b"false"), JSON
    return display(value).encode(), TEXT
