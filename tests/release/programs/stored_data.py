"""Write a store, its backups and its exports into the current folder: ``python stored_data.py VERSION``.

Every release runs this file, so it may only use what the release offers. It saves the results of its queries in
``expected.json``, and ``check_data.py`` compares them with what the current code reads.
"""

import hashlib
import json
import re
import subprocess
import sys
from pathlib import Path

import kvql

WORKLOAD = Path(__file__).with_name("workload.kvql")
METADATA = ("type", "version", "revision", "created_at", "updated_at", "updated_by", "comment", "expires_at")
EXPORTS = {
    "people": {"csv": "0.2", "tsv": "0.2", "json": "0.2", "jsonl": "0.2", "parquet": "0.2"},
    "settings": {"env": "0.7", "properties": "0.7", "toml": "0.7", "yaml": "0.7", "xlsx": "0.7"},
}
"""The namespaces to export in formats other than ``.kvql``, and the first release that exports each format."""
_SERVER = "from importlib.metadata import entry_points; entry_points(group='console_scripts')['kvql-server'].load()()"
_LONGEST_ROW = 400


def is_at_least(version, first):
    return [*map(int, version.split("."))] >= [*map(int, first.split("."))]


def statements(kind, version):
    """Yield the statements in the workload's sections of one kind, leaving out those for later releases."""
    _, *sections = re.split(r"^-- ## ", WORKLOAD.read_text("utf-8"), flags=re.MULTILINE)
    for section in sections:
        heading, _, text = section.partition("\n")
        found, first = heading.split()
        assert found in ("write", "compare", "use"), heading
        if found == kind and is_at_least(version, first):
            text = re.sub(r"^--.*\n", "", text, flags=re.MULTILINE)
            yield from filter(None, map(str.strip, text.split(";\n")))


def rows(connection, query):
    """Return the rows of a query as sorted strings, in which a long row ends with its hash."""
    found = []
    for row in connection.execute(query).fetchall():
        text = repr(tuple(row))
        if len(text) > _LONGEST_ROW:
            text = f"{text[:_LONGEST_ROW]}… {hashlib.sha256(text.encode()).hexdigest()}"
        found.append(text)
    return sorted(found)


def namespaces(connection):
    return [name for name, *_ in connection.execute("SHOW NAMESPACES").fetchall()]


def contents(connection, version):
    """Return each query that describes the store, with its rows."""
    metadata = ", ".join(f"key.{name}" for name in METADATA)
    queries = list(statements("compare", version))
    for name in namespaces(connection):
        queries.append(f"SELECT key, value::text, {metadata} FROM {name}")
        queries.append(f"SELECT key, value::text, key.event, key.revision FROM HISTORY OF {name}")
    if version == "0.0.0":  # metadata had no prefix
        return {query: rows(connection, query.replace("key.", "")) for query in queries}
    return {query: rows(connection, query) for query in queries}


def export(connection, version):
    for name in namespaces(connection):
        connection.execute(f"EXPORT {name} TO 'exports/{name}.kvql'")
    for name, formats in EXPORTS.items():
        for extension, first in formats.items():
            if is_at_least(version, first):
                connection.execute(f"EXPORT {name} TO 'exports/{name}.{extension}'")


def back_up(target):
    subprocess.run([sys.executable, "-c", _SERVER, "backup", "store", target], check=True)


def main(version):
    print(kvql.__file__)
    options = {"files": "."} if is_at_least(version, "0.2") else {}
    connection = kvql.connect("./store", autocommit=True, **options)
    for statement in statements("write", version):
        connection.execute(statement)
    Path("expected.json").write_text(json.dumps(contents(connection, version)), "utf-8")
    Path("exports").mkdir()
    if options:
        export(connection, version)
    connection.close()
    back_up("backup")
    if is_at_least(version, "0.5"):
        back_up(Path("continuous").absolute().as_uri())


if __name__ == "__main__":
    main(sys.argv[1])
