"""Name KVQL's equivalent for an option or a command of redis-cli, etcdctl, Consul, psql or a similar tool."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from kvql.language.names import nearest

_ADVICE: Final = {
    "--json": "use --format json",
    "--csv": "use --format csv",
    "--raw --print-value-only": "use --format raw, or kvql TARGET get KEY",
    "-o --output -w --write-out": "use --format NAME, as in --format json",
    "-t --tuples-only --skip-column-names --noheader": "use --no-header",
    "--dry-run --dryrun --diff": "to see the changes without making them, use kvql TARGET --preview -c STATEMENT",
    "--scan --pattern --keys-only -keys": "to list keys, use kvql TARGET keys [PREFIX]",
    "--prefix -recurse --recurse --recursive -r": "use kvql TARGET keys PREFIX, or -c \"SHOW DATA LIKE 'PREFIX%'\"",
    "-e --execute --command --eval --query --sql": "to run a statement, use -c TEXT",
    "--file --pipe": "to run a script, use -f FILE",
    "-x --stdin": "to read a value from standard input, use kvql TARGET upsert KEY < FILE",
    "--ex --expire --expires --lease": "use --ttl DURATION with put or upsert",
    "--nx --if-not-exists": "use kvql TARGET put, which never replaces a value",
    "--host -p --port --endpoints -http-addr --url --uri -d --dbname --database --db -n --namespace": (
        "put the server and the namespace in the target, as in kvql://user@host:7443/namespace"
    ),
    "-a --pass -token --token": "set KVQL_PASSWORD, or use --password-file FILE",
    "-u -U": "use --user NAME",
    "--cacert --ca-file -ca-file": "use --ca FILE",
    "export dump --export --dump": "use kvql TARGET -c \"EXPORT TO 'data.jsonl'\"",
    "import load --import": "use kvql TARGET -c \"IMPORT FROM 'data.json'\", or kvql copy FILE TARGET",
    "watch --watch": "use kvql TARGET -c WATCH, or kvql TARGET exec --restart -- COMMAND",
}
_DELETE_PREFIX: Final = "to delete a prefix, use kvql TARGET -c \"DELETE FROM namespace WHERE key LIKE 'PREFIX%'\""


def advice(word: str, own_options: Iterable[str], command: str = "") -> str | None:
    """Return what to use instead of an unknown word. ``command`` is the key command that it was given to, if any."""
    name = word.partition("=")[0]
    if command == "delete" and name in ("--prefix", "-recurse", "--recurse", "--recursive", "-r"):
        return _DELETE_PREFIX
    for names, text in _ADVICE.items():
        if name in names.split():
            return text
    return similar(name, own_options)


def similar(word: str, own_options: Iterable[str]) -> str | None:
    """Suggest the option that a misspelled one probably means."""
    names = [option.removeprefix("--") for option in own_options]
    meant = nearest(word.partition("=")[0].removeprefix("--"), names) if word.startswith("--") else None
    return f"did you mean --{meant}?" if meant else None
