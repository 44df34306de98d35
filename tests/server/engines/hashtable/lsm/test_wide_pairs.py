"""Large pairs are not read or stored more often than needed."""

import random
from types import SimpleNamespace

import pytest
from kvql_server.engines import write_blocks
from kvql_server.engines.column_cache import packed
from kvql_server.engines.column_cache.json_splitting import Lines
from kvql_server.engines.disk.held_files import HeldFile
from kvql_server.engines.disk.os_files import OsFiles
from kvql_server.engines.hashtable.lsm import choosing, file, writer
from kvql_server.engines.hashtable.lsm.levels import Level, Slice
from msgspec.structs import replace

import kvql
from kvql.values import Json


@pytest.mark.long
def test_short_reads_leave_the_other_pairs_in_the_files(tmp_path, monkeypatch):
    with kvql.open(tmp_path) as store:
        store.update({f"k{n:03}": bytes(10_000) for n in range(300)})
    sizes = []
    read_at = file.read_at
    monkeypatch.setattr(file, "read_at", lambda source, size, at: sizes.append(size) or read_at(source, size, at))
    with kvql.connect(tmp_path, autocommit=True) as con:
        assert len(con.execute("SELECT value WHERE key >= 'k100' ORDER BY key LIMIT 2").fetchall()) == 2
        assert 20_000 < sum(sizes) < 200_000
        assert all(con.get(f"k{n:03}") for n in range(30))
        assert sum(sizes) < 700_000


def test_wide_columns_share_a_limit():
    draw = random.Random(1)
    wide = [{name: draw.randbytes(50).hex() for name in "abcdef"} for _ in range(50)]
    values = [Json.dump(fields | {"n": n, "same": "x" * 100}) for n, fields in enumerate(wide)]
    kept = {steps[0] for steps, column in packed.columns_of(values, []) if steps and column is not None}
    assert {"n", "same"} < kept and len(kept) == 4


@pytest.mark.long
def test_a_save_encodes_large_values_once_and_finds_their_keys_in_the_list(tmp_path, monkeypatch):
    pairs = {f"k{n:03}": bytes(30_000 if n % 2 else 1) for n in range(100)}
    encoded = []
    encode_block = writer.encode_block
    monkeypatch.setattr(writer, "encode_block", lambda keys, rest: encoded.extend(keys) or encode_block(keys, rest))
    with kvql.open(tmp_path) as store:
        store.update(pairs)
    assert encoded.count("k099") == 1

    sizes = []
    read_at = file.read_at
    monkeypatch.setattr(file, "read_at", lambda source, size, at: sizes.append(size) or read_at(source, size, at))
    layer = file.Layer.open(OsFiles(), str(max(tmp_path.glob("layer-*"), key=lambda path: path.stat().st_size)))
    (part,) = layer.parts.values()
    keys = [key for _, some, _ in layer.all_keys(part) for key in some]
    assert keys[:40] == list(pairs)[:40] and len(keys) == part.keys
    found = Level([Slice.of(layer, part)], is_index=False).holders(["k000", "k001", "k002x", "k003"])
    assert [(some, size > 30_000) for _, some, size in found] == [({"k000"}, False), ({"k001"}, True), ({"k003"}, True)]
    assert max(sizes) < 30_000


@pytest.mark.long
def test_a_long_block_may_have_several_keys(tmp_path, monkeypatch):
    monkeypatch.setattr(write_blocks, "BLOCK_BYTES", 100_000)
    pairs = {f"k{n}": bytes(10_000) for n in range(10)}
    with kvql.open(tmp_path) as store:
        store.update(pairs)
    layer = file.Layer.open(OsFiles(), str(max(tmp_path.glob("layer-*"), key=lambda path: path.stat().st_size)))
    (part,) = layer.parts.values()
    assert [keys for _, keys, _ in layer.all_keys(part)] == [list(pairs)]
    assert [some for _, some, _ in Level([Slice.of(layer, part)], is_index=False).holders(["k5"])] == [{"k5"}]


@pytest.mark.long
def test_the_key_column_finds_the_same_rows_as_the_blocks(tmp_path, monkeypatch):
    with kvql.open(tmp_path) as store:
        store.update({f"k{n:04}é": bytes(n % 7 * 400) for n in range(3000)})
    path = max(tmp_path.glob("layer-*"), key=lambda path: path.stat().st_size)
    layer = file.Layer.open(OsFiles(), str(path))
    part = max(layer.parts.values(), key=lambda part: part.keys)
    stored = [key for _, some, _ in layer.all_keys(part) for key in some]
    wanted = sorted({*stored[::3], stored[-1], *(key + "x" for key in stored[::5])})
    whole = Slice.of(layer, part)
    cut = replace(whole, first=stored[101], last=stored[900], start=101, keys=800)
    offsets = []
    read_at = file.read_at
    monkeypatch.setattr(file, "read_at", lambda source, size, at: offsets.append(at) or read_at(source, size, at))
    for one in (whole, cut):
        level = Level([one], is_index=False)
        expected = list(level.holders(wanted))
        offsets.clear()
        assert list(level.holders(wanted, use_columns=True)) == expected
        assert min(offsets) > part.buckets_at

    with path.open("r+b") as damaged:
        damaged.seek(part.columns)
        damaged.write(bytes(8))
    assert list(level.holders(wanted, use_columns=True)) == expected


@pytest.mark.parametrize("more", [[], [b"0" * 60], [b"0" * 59 + b"1"], [b"a", b"b", b"a", b"c"]])
def test_a_column_has_each_long_text_once(more):
    pieces = [b'"%s"' % text for text in [*more, *(b"%d" % n * 60 for n in range(10))]]
    column = packed.Packed.of(Lines.of(pieces))
    assert column.has(pieces)
    assert len(column.pieces) == len(set(pieces))


@pytest.mark.parametrize("offset", [0, -1])
def test_both_ends_of_a_large_layer_are_read_back(offset, monkeypatch):
    held = HeldFile()
    output = writer.Writer(held, "layer", 0, 0)
    for _ in range(3):
        output.add_piece(bytes(600_000))

    def flip_a_bit():
        held.content[offset] ^= 1

    monkeypatch.setattr(held, "sync", flip_a_bit)
    with pytest.raises(file.Damaged, match="read back differs"):
        output.sync()


@pytest.mark.parametrize(
    ("keys", "depth", "merged"), [(2048, 4, 4), (1000, 7, 0), (1000, 8, 8), (50, 7, 0), (50, 8, 8)]
)
def test_levels_of_large_values_are_merged_later(keys, depth, merged):
    level = SimpleNamespace(bytes=1 << 20, drains=False, slices=[SimpleNamespace(keys=keys)])
    assert len(choosing._levels_to_merge([level] * depth)) == merged


def test_a_quiet_server_does_not_wait_for_more_levels_of_large_values():
    level = SimpleNamespace(bytes=1 << 20, drains=False, slices=[SimpleNamespace(keys=50)])
    assert len(choosing._levels_to_merge([level] * 4, is_quiet=True)) == 4
