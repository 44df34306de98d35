"""One flipped bit in the header or directory of a layer loses nothing."""

import random
import shutil

import pytest
from kvql_server.engines import base
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.hashtable.lsm import file as layer_file
from kvql_server.engines.hashtable.lsm.file import HEADER_BYTES, Layer
from kvql_server.tools import commands
from kvql_server.tools.store_repair import mend_layers

import kvql
from tests.server.tools.store_repair.test_discard_damaged import run, stack_of


@pytest.fixture(scope="module")
def whole(tmp_path_factory):
    folder = tmp_path_factory.mktemp("mending") / "store"
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("INSERT INTO main SELECT 'k' || n, n FROM generate_series(1, 3000) AS n")
        con.execute("VACUUM")
    return folder


def flip(path, bit):
    data = bytearray(path.read_bytes())
    data[bit // 8] ^= 1 << bit % 8
    path.write_bytes(data)


def test_every_bit_of_a_header_directory_and_footer_is_corrected(whole, tmp_path):
    found = manifest.read(OsReader(), str(whole))
    layer = min(stack_of(whole).layers, key=lambda one: one.size - one.directory_at)
    path = tmp_path / layer.name
    original = (whole / layer.name).read_bytes()
    for bit in [*range(8 * HEADER_BYTES), *range(8 * layer.directory_at, 8 * layer.size)]:
        path.write_bytes(original)
        flip(path, bit)
        with pytest.raises(layer_file.Damaged):
            Layer.open(OsReader(), str(path))
        mended = mend_layers.mend(OsReader(), str(tmp_path), found, [layer.name])
        assert mended[layer.name].layer.file.content == original


@pytest.mark.parametrize("place", ["format", "directory"])
def test_a_plain_repair_restores_all_layers(whole, tmp_path, place):
    folder = shutil.copytree(whole, tmp_path / "store")
    rng = random.Random(1)
    layers = stack_of(folder).layers
    for layer in layers:
        flip(folder / layer.name, 72 if place == "format" else rng.randrange(8 * layer.directory_at, 8 * layer.size))
    with pytest.raises(kvql.Error, match="is damaged"):
        kvql.connect(folder)

    done = run(commands.verify, folder, "--repair", "--yes")

    assert done.exit_code == 0, done.output
    for layer in layers:
        assert (folder / layer.name).read_bytes() == (whole / layer.name).read_bytes()
        assert (folder / f"{layer.name}.before-repair").exists()
    with kvql.connect(folder, autocommit=True) as con:
        assert con.execute("SELECT count(*) FROM main").fetchall() == [(3000,)]


def test_a_newer_format_with_a_valid_checksum_is_still_recognized(whole, tmp_path, monkeypatch):
    layer = stack_of(whole).layers[0]
    with monkeypatch.context() as patch:
        patch.setattr(layer_file, "FORMAT", layer_file.FORMAT + 1)
        header = layer.header.encode()
    path = tmp_path / layer.name
    path.write_bytes(header + (whole / layer.name).read_bytes()[HEADER_BYTES:])
    with pytest.raises(base.NewerFormat):
        Layer.open(OsReader(), str(path))
