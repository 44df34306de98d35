"""The default memory budget follows the limit of the process's own cgroup."""

import pytest
from kvql_server.frontends.local import shared
from kvql_server.system import budget, temporary
from kvql_server.system.reloading import Reloader
from kvql_server.system.settings import MEBIBYTE, Settings
from msgspec.structs import replace


@pytest.mark.parametrize(
    ("cgroups", "files"),
    [
        ("0::/a.slice/b.service", {"a.slice/b.service/memory.max": 4000, "a.slice/memory.max": "max"}),
        ("0::/a.slice/b.service", {"a.slice/b.service/memory.max": 8000, "a.slice/memory.max": 4000}),
        ("0::/a:b", {"a:b/memory.max": 4000, "other/memory.max": 40}),
        ("5:cpu:/b\n4:memory:/a\n0::/", {"memory/a/memory.limit_in_bytes": 4000, "memory/b/memory.limit_in_bytes": 4}),
        ("4:memory:/docker/abc", {"memory/memory.limit_in_bytes": 4000}),
        ("0::/a.service", {"a.service/memory.high": 4000, "a.service/memory.max": 8000, "memory.high": "max"}),
        ("unreadable", {"memory.max": 4000}),
    ],
    ids=["service", "slice", "sibling", "version 1", "container", "soft limit", "unknown cgroup"],
)
def test_the_lowest_limit_of_the_own_cgroup_and_its_ancestors_counts(tmp_path, monkeypatch, cgroups, files):
    for name, content in {"own": cgroups, **files}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{content}\n", encoding="utf-8")
    monkeypatch.delenv(budget.BUDGET_VARIABLE, raising=False)
    monkeypatch.setattr(budget, "_OWN_CGROUPS", str(tmp_path / "own"))
    monkeypatch.setattr(budget, "_CGROUP_ROOT", str(tmp_path))
    assert budget.default_budget() == 1000


@pytest.fixture
def limit(tmp_path, monkeypatch):
    """Return a function that sets a limit of the process's cgroup, in mebibytes."""
    monkeypatch.delenv(budget.BUDGET_VARIABLE, raising=False)
    monkeypatch.setattr(budget, "_CGROUP_ROOT", str(tmp_path))
    monkeypatch.setattr(budget, "_SPILL_ROOM", MEBIBYTE)
    monkeypatch.setattr(temporary, "SPARE_BYTES", 0)
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    return lambda size, name="memory.max": (tmp_path / name).write_text(f"{size * MEBIBYTE}\n")


def server_settings(**given):
    return Reloader(given, {}, None).settings


@pytest.mark.guarantee("bounded-memory")
@pytest.mark.parametrize("name", ["memory.max", "memory.high"])
@pytest.mark.parametrize(("size", "expected"), [(256, [35, 16, 4]), (512, [195, 49, 24]), (1024, [512, 128, 64])])
def test_a_small_container_lowers_only_the_defaults_that_cause_no_failure(limit, name, size, expected):
    limit(size, name)
    settings = server_settings()
    chosen = budget.server_budget(), settings.spill_bytes, settings.history_memory_bytes
    assert [round(one / MEBIBYTE) for one in chosen] == expected
    assert settings == replace(Settings(), spill_bytes=chosen[1], history_memory_bytes=chosen[2])


def test_explicit_settings_win(limit, monkeypatch):
    limit(256)
    usual = Settings()
    assert server_settings(spill_bytes=usual.spill_bytes, history_memory_bytes=usual.history_memory_bytes) == usual
    monkeypatch.setenv(budget.BUDGET_VARIABLE, "200MB")
    assert budget.server_budget() == 200 * MEBIBYTE


@pytest.mark.guarantee("bounded-memory")
def test_a_server_does_not_spill_sooner_without_room_for_it(limit, tmp_path, monkeypatch):
    limit(256)
    assert server_settings(temp_bytes_max=1000).spill_bytes == Settings().spill_bytes
    monkeypatch.setenv("TMPDIR", str(tmp_path / "missing"))
    assert server_settings().spill_bytes == Settings().spill_bytes


def test_a_soft_limit_does_not_lower_the_query_limit_in_embedded_mode(limit):
    limit(2048)
    before, _ = shared.settings({})
    limit(512, "memory.high")
    after, cache = shared.settings({})
    assert (cache, after) == (128 * MEBIBYTE, replace(before, spill_bytes=64 * MEBIBYTE))
