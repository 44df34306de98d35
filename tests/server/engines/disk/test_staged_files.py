"""A staged file is durable once it has been copied to the folder."""

import random
from contextlib import closing

from kvql_server.engines.disk.staged_files import StagedFiles
from kvql_server.system.temporary import Quota, TemporaryFile

from tests.server.engines.fake_disk import Disk


def test_a_copied_file_survives_a_power_loss():
    disk = Disk()
    with closing(TemporaryFile(Quota(1000))) as temporary:
        staged = StagedFiles(temporary)
        staged.create("/store/layer").write_at(b"entries", 0)
        staged.copy_to(disk, "/store/layer")
    disk.sync_folder("/store")
    for seed in range(20):
        assert disk.crashed(random.Random(seed)).open("/store/layer").read_at(10, 0) == b"entries"
