"""Freed memory is returned to the operating system."""

from __future__ import annotations

import platform
import subprocess
import sys

import pytest

# keep every tenth block, so that glibc does not return the memory by itself
_HOLES = """
from kvql_server.engines.python_gc_tuning import give_back
def resident():
    return int(next(line for line in open("/proc/self/status") if line.startswith("VmRSS")).split()[1])
blocks = [bytearray(b"x" * 65_536) for _ in range(1_600)]
kept = blocks[::10]
del blocks
before = resident()
give_back()
print(before, resident())
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc keeps it, and only there is it given back")
def test_memory_between_used_blocks_is_returned() -> None:
    done = subprocess.run([sys.executable, "-c", _HOLES], check=True, capture_output=True, text=True)
    before, after = map(int, done.stdout.split())
    assert before - after > 50_000, "of the 90 MiB (in KiB) that are free"
