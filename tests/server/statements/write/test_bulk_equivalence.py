"""Random bulk statements have the same results on the bulk path as through the log (``tests.soak.bulk``)."""

import pytest

from tests.repetitions import enough
from tests.soak.bulk import compare

USUAL_STAGES = {"encoded batches", "bulk commits", "appended parts"}
ALL_STAGES = USUAL_STAGES | {"pages set on vectors", "copied columns", "parts sealed again"}


@pytest.mark.parametrize("seed", [1, 2])
def test_a_few_statements(tmp_path, seed):
    assert compare(tmp_path, seed, rounds=3).keys() >= USUAL_STAGES


@pytest.mark.long
def test_bulk_commits_store_what_small_ones_do(tmp_path):
    stages = set()
    for seed in range(6, 6 + enough(2, soak=12)):
        (tmp_path / str(seed)).mkdir()
        stages.update(compare(tmp_path / str(seed), seed))
    assert stages == ALL_STAGES


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3, 3 + enough(1, soak=8)))
def test_on_a_server(tmp_path, seed):
    assert compare(tmp_path, seed, is_served=True).keys() >= USUAL_STAGES
