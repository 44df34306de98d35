"""Offer a store by HTTP and JSON, and serve the console (``docs/guides/http.md``, ADR 40).

A request passes through ``listener`` (the connection), ``guard`` (host and origin) and ``routes``. The routes get a
``Caller`` from ``store_access`` for the request's credentials, and carry out statements with it. In a server it comes
from ``served``; in ``kvql ui`` it comes from ``connected``. ``request_parts`` reads requests, and ``answers`` writes
results.

This package needs the extra ``http``. This module imports nothing, so that a program can report a missing library.

The body is read only after the credentials are checked, and each piece of an answer is sent when its commits are on the
disk.

The console is a client of these routes, in JavaScript modules that browsers load as they are. ``base`` has the
requests, the values and ``el``, which builds every element from text. ``results`` draws tables, charts and plans,
``views`` has the parts of the page, and ``app.js`` joins them.
"""

from typing import Final

PACKAGES: Final = ("starlette", "uvicorn", "httptools", "prometheus-client")
"""The packages of the extra ``http``."""
