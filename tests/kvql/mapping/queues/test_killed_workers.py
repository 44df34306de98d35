"""A small sample of ``make soak ONLY=jobs``."""

import pytest

from tests.soak import jobs


@pytest.mark.guarantee("queues")
@pytest.mark.long
@pytest.mark.parametrize("place", ["folder", "server"])
def test_each_job_changes_the_data_once(place, tmp_path):
    jobs.run(place, tmp_path, seed=1, jobs=40, workers=2, kills=2)
