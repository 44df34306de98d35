"""Serve the HTTP and JSON API, and the web console (``docs/guides/http.md``, ADR 40).

Start with ``routes``. A request reaches it through ``listener``, which accepts the connection, and ``guard``, which
checks the host and origin. A route exchanges the request's credentials for a ``Caller``, and uses that to run
statements. ``store_access`` defines this interface; ``served`` implements it for a server, and ``connected`` for
``kvql ui``. ``request_parts`` reads requests, and ``answers`` writes results.

The body of a request is only read after its credentials have been checked. Each part of a response is only sent once
its commits are on disk.

The console, in the folder ``console``, is a client of these routes. It consists of JavaScript modules that browsers
load as they are. ``base`` has the requests, the values and ``el``, which builds every element from text. ``results``
draws tables, charts and plans, ``views`` has the parts of the page, and ``app.js`` puts them together.

This package needs the ``http`` extra. This module imports nothing, so that a program can report a missing library.
"""

from typing import Final

PACKAGES: Final = ("starlette", "uvicorn", "httptools", "prometheus-client")
"""The packages of the extra ``http``."""
