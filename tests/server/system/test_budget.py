"""The default memory budget follows the limit of the process's own cgroup."""

import pytest
from kvql_server.system import budget


@pytest.mark.parametrize(
    ("cgroups", "files"),
    [
        ("0::/a.slice/b.service", {"a.slice/b.service/memory.max": 4000, "a.slice/memory.max": "max"}),
        ("0::/a.slice/b.service", {"a.slice/b.service/memory.max": 8000, "a.slice/memory.max": 4000}),
        ("0::/a:b", {"a:b/memory.max": 4000, "other/memory.max": 40}),
        ("5:cpu:/b\n4:memory:/a\n0::/", {"memory/a/memory.limit_in_bytes": 4000, "memory/b/memory.limit_in_bytes": 4}),
        ("4:memory:/docker/abc", {"memory/memory.limit_in_bytes": 4000}),
        ("unreadable", {"memory.max": 4000}),
    ],
    ids=["service", "slice", "sibling", "version 1", "container", "unknown cgroup"],
)
def test_the_lowest_limit_of_the_own_cgroup_and_its_ancestors_counts(tmp_path, monkeypatch, cgroups, files):
    for name, content in {"own": cgroups, **files}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{content}\n", encoding="utf-8")
    monkeypatch.delenv(budget.BUDGET_VARIABLE, raising=False)
    monkeypatch.setattr(budget, "_OWN_CGROUPS", str(tmp_path / "own"))
    monkeypatch.setattr(budget, "_CGROUP_ROOT", str(tmp_path))
    assert budget.default_budget() == 1000
