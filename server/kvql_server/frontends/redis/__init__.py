"""Offer the store to Redis clients, in the Redis protocol (RESP2 and RESP3).

``server`` accepts connections. ``connection`` receives requests, which ``requests`` has split into arguments, and sends
the replies. ``session`` carries out the commands of a logged-in user with the package ``executor``, so all rules,
rights and limits are those of KVQL. ``commands`` has the table of all commands. ``chains`` carries out
pipelines, ``messages`` and ``channels`` publish and subscribe, and the package ``scripts`` runs Lua. The commands for
collections read their arguments here, and leave the members to ``kvql_server.collections``.
"""
