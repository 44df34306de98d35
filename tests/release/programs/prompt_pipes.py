"""Pipes at the prompt, with a jq that only saves its input."""

import os
import pty
import subprocess
import sys
from pathlib import Path

import kvql

with kvql.open("store") as store:
    store.update({"ann": {"city": "Oslo"}, "greeting": "hello"})

assert Path("jq").write_text("#!/bin/sh\nexec cat\n")
Path("jq").chmod(0o755)
entries = r"""GET ann \| jq -r .value.city > city
GET ann, greeting \| jq '{key, value}' > pairs
GET greeting \| jq . > text
exit
"""
keyboard, terminal = pty.openpty()
assert os.write(keyboard, entries.encode()) == len(entries)
environment = os.environ | {"TERM": "dumb", "HOME": os.getcwd(), "PATH": f"{os.getcwd()}:{os.environ['PATH']}"}
command = [sys.executable, "-c", "from kvql_shell.main import main; main(['./store'])"]
subprocess.run(command, stdin=terminal, stdout=terminal, stderr=terminal, env=environment, timeout=60).returncode
os.close(keyboard)
os.close(terminal)
Path("city").read_text()
Path("pairs").read_text()
Path("text").read_text()
