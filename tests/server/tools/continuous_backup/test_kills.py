"""The short form of ``make soak ONLY=backups``."""

import pytest

from tests.repetitions import enough
from tests.soak import backups


@pytest.mark.guarantee("backups")
@pytest.mark.long
@pytest.mark.timeout(400)
def test_each_restore_equals_the_store_at_one_revision(tmp_path):
    counts = backups.run(tmp_path, f"file://{tmp_path}/far", seed=1, rounds=range(enough(3, soak=6)))
    wanted = (
        "server kills",
        "follower kills",
        "restore kills",
        "restores",
        "bulk commits",
        "purges",
        "erasures",
        "merges",
        "lost disks",
    )
    assert [name for name in wanted if not counts[name]] == []
