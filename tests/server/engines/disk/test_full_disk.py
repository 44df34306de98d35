"""A real server on a real disk that is full: it starts, answers reads, and frees what its clients remove."""

import asyncio
import errno
import os
import shutil
from contextlib import suppress

import pytest

import kvql
import kvql.aio
from tests.server.engines.disk.test_disk_faults import small_disk as small_disk
from tests.servers import PASSWORD, Server, wait_until

pytestmark = pytest.mark.long
ROWS = 240
VALUE_BYTES = 20_000


def fill_with_another_file(disk):
    with open(disk / "other", "wb", buffering=0) as file, pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        while True:
            file.write(bytes(65_536))


def is_freed(disk):
    return shutil.disk_usage(disk).free > ROWS * VALUE_BYTES * 3 // 4


@pytest.fixture
def server(small_disk, tmp_path):
    """A server whose table takes a third of the disk, so that its log and a merge fit beside it at any speed."""
    (small_disk / "data").mkdir(mode=0o700)
    (tmp_path / "data").symlink_to(small_disk / "data")
    made = Server(tmp_path).start()
    with made.connect() as connection:
        connection.execute("CREATE TABLE big (id int PRIMARY KEY, v bytea)")
        connection.executemany("INSERT INTO big VALUES (?, ?)", [(n, os.urandom(VALUE_BYTES)) for n in range(ROWS)])
        connection.execute("VACUUM")
    wait_until((made.data / "BALLAST").exists)
    yield made
    with suppress(ProcessLookupError):
        made.stop()


@pytest.mark.guarantee("full-disk")
@pytest.mark.parametrize("removal", ["DELETE FROM big", "DROP TABLE big", "DROP NAMESPACE big PURGE"])
def test_a_disk_that_another_file_has_filled_can_be_freed(server, small_disk, removal):
    server.stop()
    fill_with_another_file(small_disk)
    with server.start().connect() as connection:
        assert connection.execute("SELECT count(*) FROM big").fetchall() == [(ROWS,)]
        notices = [notice.message for notice in connection.execute(removal).notices]
        assert any("cannot be restored" in text for text in notices) == (removal == "DROP TABLE big")
        wait_until(lambda: is_freed(small_disk), 60)


def test_a_dropped_table_gives_way_only_when_the_disk_is_full(server, small_disk):
    with server.connect() as connection:
        connection.executescript("DROP TABLE big; RESTORE NAMESPACE big; DROP TABLE big")
    fill_with_another_file(small_disk)
    wait_until(lambda: is_freed(small_disk), 60)
    assert "the disk is full: removing dropped namespace big (owned by admin) early" in server.logs[-1].read_text()


@pytest.mark.guarantee("full-disk")
async def test_pipelined_deletes_do_not_store_their_rows_in_the_spare_space(server, small_disk):
    fill_with_another_file(small_disk)
    connection = await kvql.aio.connect(f"{server.url}/big", password=PASSWORD, ca=str(server.ca), autocommit=True)
    async with connection:
        await asyncio.gather(*[connection.execute("DELETE ?", [str(n)]) for n in range(ROWS)])
    wait_until(lambda: is_freed(small_disk), 60)
