"""A read from the system's cache gives all its bytes, or none."""

import os
from contextlib import closing

from kvql_server.engines.disk.os_files import OsFile


def test_a_cached_read_is_whole_or_missing(tmp_path):
    path = tmp_path / "file"
    data = bytes(range(251)) * 40
    path.write_bytes(data)
    with closing(OsFile(os.open(path, os.O_RDONLY), str(path))) as file:
        assert file.read_cached(5000, 7) in (data[7:5007], None)  # not all systems can do this
        assert file.read_cached(2, len(data) - 1) is None
    assert file.read_cached(1, 0) is None
