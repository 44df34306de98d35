"""An application that opens and uses a folder, a client and a replica at import. Each host calls its ``visit``."""

import json
import os
import time

import kvql

URL = os.environ["SERVICE_URL"]
folder = kvql.open("./store", max_size=3)
client = kvql.open(URL, max_size=2)
replica = kvql.open(URL, replica=True, max_size=1)

for store in (folder, client, replica):
    store[f"import {os.getpid()}"] = id(store)
    assert store[f"import {os.getpid()}"] == id(store)


@replica.on_change
def report(change):
    if "flag" in change.keys:
        open(f"saw {replica['flag']} in {os.getpid()}", "w").close()


def visit(name):
    flag = replica["flag"]
    if name:
        folder.incr("visits")
        client.incr("visits")
        replica[name] = name
        assert replica[name] == name
        for store in (folder, client):
            try:
                with store.transaction():
                    store[f"undone {name}"] = 1
                    time.sleep(0.001)  # the writes of other requests must not join this transaction
                    raise InterruptedError
            except InterruptedError:
                pass
    return [os.getpid(), flag]


def wsgi(request, respond):
    body = json.dumps(visit(request["PATH_INFO"][1:])).encode()
    respond("200 OK", [("Content-Length", str(len(body)))])
    return [body]


async def asgi(scope, receive, send):
    if scope["type"] == "http":
        body = json.dumps(visit(scope["path"][1:])).encode()
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": body})
