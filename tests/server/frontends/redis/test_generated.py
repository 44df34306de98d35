"""Generated commands get the same replies as from redis-server."""

from __future__ import annotations

import pytest

from tests import needs
from tests.repetitions import enough
from tests.server.frontends.redis import generated


def test_each_command_of_the_table_has_a_form() -> None:
    assert sorted(generated.forms()) == sorted(generated.compared_commands())


@pytest.mark.guarantee("redis-clients")
@pytest.mark.long
def test_the_replies_are_those_of_redis() -> None:
    needs.program("redis-server", "on Debian: apt-get install redis-server")
    assert generated.run(seed=1, replies=enough(2_500, soak=50_000)).differences == []
