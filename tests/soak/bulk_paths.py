"""Send statements with a few hundred rows down the bulk path, or keep them off it, and count the stages they use.

As a program, run a server in the same way: ``python -m tests.soak.bulk_paths bulk|ordinary SEED COMMAND ARGUMENT…``.
"""

import pkgutil
import random
import runpy
import sys
from collections import Counter
from pathlib import Path

import pytest

from kvql.files import writes
from tests.spilling import spill_early

SERVER_PREFIX = ("env", f"PYTHONPATH={Path(__file__).parents[2]}", sys.executable, "-m", "tests.soak.bulk_paths")
_LAYERS = "kvql_server.engines.hashtable.lsm"
_statement_of = writes.Writer.statement_of


def _without_columns(self, batch):
    """Send the rows of a file as a list of values, which the server doesn't encode in bulk."""
    if isinstance(batch, writes.Pairs):
        batch = batch._replace(values=list(batch.values))
    return _statement_of(self, batch)


_SETTINGS = {
    "bulk": {
        "kvql.files.loading.FILE_BYTES_MIN": 0,
        "kvql.files.loading.ROWS_MIN": 20,
        "kvql_server.statements.write.updates.assignments._MANY": 8,
        "kvql_server.transaction.writing.PAGE_WRITES": 16,
        f"{_LAYERS}.writer.COLUMN_PAIRS": 8,
    },
    "ordinary": {
        "kvql.files.writes.Writer.statement_of": _without_columns,
        "kvql_server.frontends.postgres.copy_columns.Speller.of": lambda *_: None,
        "kvql_server.statements.write.updates.assignments._MANY": 10**9,
        "kvql_server.statements.write.inserts.insert_rows._MANY": 10**9,
    },
}
_SIZES = {
    "kvql_server.transaction.write_set.SPILL_BYTES": [3000, 1000, 12_000],
    "kvql_server.transaction.batch_writes._PIECE_WRITES": [25, 100, 4096],
    "kvql_server.transaction.batch_writes._SERVED_PIECE_WRITES": [25, 1024],
    "kvql_server.engines.hashtable.frame_cache.Frames.pairs_min": [0, 0, 0, 10**9],
    "kvql_server.engines.threads._SORT_TEXTS": [64, 1024],
    f"{_LAYERS}.stack._IMPORT_HASHES": [0, 10**9],
    f"{_LAYERS}.stack.PAGE_MAX": [40, 40, 100],  # so that an UPDATE spills before its last page
    "kvql_server.engines.write_blocks.BLOCK_BYTES": [700, 2000],
    f"{_LAYERS}.writer.PART_PAIRS": [70, 32, 50],
    f"{_LAYERS}.writer.PART_BYTES": [2 << 20, 2 << 20, 5000],
}
"""A seed chooses one of these values for the bulk path. Without a seed, the first one is used."""
_STAGES = {
    "encoded batches": "kvql_server.statements.write.inserts.bulk_encoder.Encoder._rows",
    "pages set on vectors": "kvql_server.statements.write.updates.assignments.Assignments._apply_columns",
    "bulk commits": f"{_LAYERS}.bulk.BulkLayer.finish",
    "appended parts": f"{_LAYERS}.bulk._Namespace._append",
    "parts sealed again": "kvql_server.engines.bulk.Sealed.pages",
    "copied columns": f"{_LAYERS}.columns.rewrite",
}
"""Each stage counts as used when its function returns something."""
_RECORD = "stages.txt"


def choose(patch, path, folder, seed=None):
    """Let this process take the ``bulk`` or the ``ordinary`` path, and record the stages in a folder."""
    if path == "bulk":
        spill_early(patch, 3000)
        choices = random.Random(seed)
        for name, values in _SIZES.items():
            patch.setattr(name, values[0] if seed is None else choices.choice(values))
    for name, value in _SETTINGS[path].items():
        patch.setattr(name, value)
    (folder / _RECORD).touch()
    for stage, name in _STAGES.items():
        patch.setattr(name, _recording(pkgutil.resolve_name(name), stage, folder / _RECORD))


def _recording(function, stage, record):
    def recorded(*arguments, **options):
        result = function(*arguments, **options)
        if result:
            with record.open("a") as file:
                print(stage, file=file)
        return result

    return recorded


def used(folder):
    return Counter((folder / _RECORD).read_text().splitlines())


if __name__ == "__main__":
    choose(pytest.MonkeyPatch(), sys.argv[1], Path.cwd(), int(sys.argv[2]))
    del sys.argv[:3]
    runpy.run_path(sys.argv[0], run_name="__main__")
