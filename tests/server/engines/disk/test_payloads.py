"""Payloads of the log that have a right checksum and a wrong form."""

import pytest
from kvql_server.engines.base import Clear
from kvql_server.engines.disk.record import decode_payload
from msgspec import msgpack


def payload(write):
    return msgpack.encode(["ann", "", b"", [write]])


@pytest.mark.parametrize("write", [{"a": 1}, {"a": 1, "b": 2}, "a", "ab"])
def test_a_write_that_is_no_list_is_damage(write):
    assert decode_payload(payload(["a"])).writes == [Clear("a")]
    with pytest.raises(ValueError, match="a write entry is not encoded as a list"):
        decode_payload(payload(write))
