"""Choose how a test opens folders, by its parameter ``open_folder``, and let only marked tests write checkpoints."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import wraps
from typing import Any, Final

import pytest
from kvql_server.engines.hashtable.persistence.checkpoint_job import Job

from tests.folders import Opener, as_program, as_server, with_checkpoints

BOTH: Final = (as_program, as_server)
ALL: Final = (*BOTH, with_checkpoints)


def case(open_folder: Opener, *values: Any, is_long: bool = False) -> Any:
    """Return the parameters of one case, with the marks that it needs."""
    marks = [pytest.mark.long] if is_long else []
    if open_folder is with_checkpoints:
        marks.append(pytest.mark.checkpoints)
    return pytest.param(open_folder, *values, marks=marks)


both_ways: Final = pytest.mark.parametrize("open_folder", BOTH)
all_ways: Final = pytest.mark.parametrize("open_folder", [case(each) for each in ALL])
both_formats: Final = pytest.mark.parametrize("open_folder", [as_server, case(with_checkpoints)])
only_checkpoints: Final = pytest.mark.parametrize("open_folder", [case(with_checkpoints)])


def seeds(count: int, *, quick: int, openers: Sequence[Opener] = BOTH) -> pytest.MarkDecorator:
    """Give a test the parameters ``open_folder`` and ``seed``. The openers take the seeds in turn. All cases after the
    first ``quick`` ones are long."""
    cases = [case(openers[seed % len(openers)], seed, is_long=seed >= quick) for seed in range(count)]
    return pytest.mark.parametrize(("open_folder", "seed"), cases)


@pytest.fixture
def open_folder() -> Opener:
    """Return the opener for tests that choose none."""
    return as_server


@pytest.fixture(autouse=True)
def unmarked_checkpoints(request: pytest.FixtureRequest) -> Iterator[list[str]]:
    """Fail a test that writes a checkpoint outside etcd, unless it has the mark ``checkpoints``."""
    folders: list[str] = []
    write = Job.write

    @wraps(write)
    def noted(job: Job, first_segment: int) -> None:
        if not job._folder.files.compresses:
            folders.append(job._folder.path)
        write(job, first_segment)

    with pytest.MonkeyPatch.context() as patch:
        if request.node.get_closest_marker("checkpoints") is None:
            patch.setattr(Job, "write", noted)
        yield folders
    assert not folders, "folders have layers, not checkpoints: open them with as_program or as_server"
