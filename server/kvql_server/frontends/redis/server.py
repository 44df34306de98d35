"""Serve Redis clients from the store of this server.

Commands use connections and sessions, which in turn look commands up. To avoid an import cycle through every command,
only this module imports the command table. The others get it from the listener.
"""

from kvql_server.frontends.redis.commands import COMMANDS
from kvql_server.frontends.redis.listener import RedisListener


class RedisServer(RedisListener):
    """A listener that offers all supported commands."""

    commands = COMMANDS
