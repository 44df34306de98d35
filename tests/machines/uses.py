"""The things that a new user does first. Each function gets a machine with an empty folder."""

import gzip
import re
import shlex
import shutil
import signal
from contextlib import ExitStack, closing

import kvql
from tests.checkout import ROOT
from tests.docs.test_tutorial import PAGE, PORT, compare, enter, steps
from tests.kvql.files.test_workbooks import open_document, workbook
from tests.machines.machine import finish
from tests.shell.terminal import Terminal
from tools.processes import free_ports

MANY = 20_000
"""So many rows are read and stored as columns, if numpy is installed."""


def _blocks(page):
    return re.findall(r"^```(.+?)\n(.*?)^```", page, re.MULTILINE | re.DOTALL)


def tutorial(machine):
    shutil.copyfile(ROOT / "examples" / "orders.csv", machine.folder / "orders.csv")
    blocks = _blocks(PAGE.replace(PORT, str(free_ports(1)[0])))
    at_prompt = [text for label, text in blocks if label == "kvql-prompt"]
    with ExitStack() as ending:
        for label, text in blocks:
            if label == "console":
                _type_commands(machine, text)
            elif text == at_prompt[0]:  # these blocks are one session
                _type_statements(machine, "".join(at_prompt))
            elif label == "sh server":
                server = ending.enter_context(machine.start(text.splitlines()[-1]))
                server.expect_exact("--password-file")
            elif " file=" in label:
                (machine.folder / label.partition("=")[2]).write_text(text, encoding="utf-8")
        server.kill(signal.SIGTERM)
        finish(server)


def _type_commands(machine, text):
    for command, shown in steps(text, "$ "):
        if command.startswith("export "):
            machine.environment.update(word.split("=", 1) for word in shlex.split(command)[1:])
        else:
            compare(shown, machine.run(command, fails=shown.startswith("ERROR")))


def _type_statements(machine, text):
    [command] = re.findall(r"Run `(kvql \S+)`", PAGE)
    environment = {**machine.environment, "TERM": "xterm"}
    shell = Terminal([], environment, machine.folder, 160, 120, kvql=machine.words(command))
    with closing(shell.child):
        shell.wait_for(f"{machine.user}@main >")
        for statement, shown in steps(text, "> "):
            # the shell adds the time if a statement took more than a second
            compare(shown, re.sub(r"(?m)^time: .*\n", "", enter(shell, statement, f"{machine.user}@")))
        shell.control_d()
        assert shell.leave() == 0


def dict_and_cache(machine):
    """Run the examples of each guide that need no other package. These assert their own results."""
    for name in ("dict", "cache"):
        page = (ROOT / "docs" / "guides" / f"{name}.md").read_text(encoding="utf-8")
        examples = [text for label, text in _blocks(page) if label == "python" and "assert " in text]
        assert examples
        for example in examples:
            if "import pytest" not in example:
                (machine.folder / f"use_{name}.py").write_text(example, encoding="utf-8")
                machine.run(f"python use_{name}.py")


def _import(machine, files, exported=()):
    """Import files that each have one row, in which n is 7. The ``exported`` ones are written from the first."""
    for name, content in files.items():
        (machine.folder / name).write_bytes(content)
    script = ""
    for number, name in enumerate([*files, *exported]):
        if name in exported:
            script += f"EXPORT t0 TO '{name}';"
        script += f"IMPORT FROM '{name}' INTO t{number}; SELECT 'sum ' || sum(n) FROM t{number};"
    printed = machine.run(f"kvql :memory: --format raw -c {shlex.quote(script)}")
    assert re.findall(r"sum (\d+)", printed) == ["7"] * (len(files) + len(exported)), printed


def text_files_and_parquet(machine):
    files = {
        "a.csv": b"n,city\n7,Ulm\n",
        "a.tsv.gz": gzip.compress(b"n\tcity\n7\tUlm\n"),
        "a.json": b'[{"n": 7}]',
        "a.jsonl": b'{"n": 7}\n',
    }
    _import(machine, files, ["b.kvql", "b.parquet"])


def workbooks(machine):
    _import(machine, {"a.ods": open_document(1), "a.xlsx": workbook(S={"A1": "n", "A2": 7})}, ["b.xlsx"])


def settings_files(machine):
    """Pass a text through all formats."""
    (machine.folder / "a.env").write_text("code=007\n")
    script = "IMPORT FROM 'a.env' INTO t0;"
    for number, name in enumerate(["b.properties", "b.toml", "b.yaml"]):
        script += f"EXPORT t{number} TO '{name}'; IMPORT FROM '{name}' INTO t{number + 1};"
    script += "EXPORT t3 TO 'b.env'"
    machine.run(f"kvql :memory: -c {shlex.quote(script)}")
    assert (machine.folder / "b.env").read_text() == "code='007'\n"


def _write_large_file(folder):
    (folder / "large.csv").write_text("id,n\n" + "".join(f"k{row},7\n" for row in range(MANY)))


def large_file(machine):
    _write_large_file(machine.folder)
    printed = machine.run("""kvql large.csv --format raw -c "SELECT sum(n); SELECT sum(n) FROM 'large.csv'" """)
    assert printed.split().count(str(7 * MANY)) == 2, printed


def store_with_columns(machine):
    """Use a store that this process has written, with numpy."""
    _write_large_file(machine.folder)
    with closing(kvql.connect(str(machine.folder / "brought"), files=machine.folder, autocommit=True)) as con:
        con.execute("IMPORT FROM 'large.csv' KEY id")
    printed = machine.run("kvql ./brought --format raw -c 'SELECT sum(n)'")
    assert str(7 * MANY) in printed.split(), printed
    machine.run("kvql-server verify brought")


def regular_expression(machine):
    printed = machine.run("""kvql :memory: --format raw -c "SELECT regexp_substr('a12', '[0-9]+')" """)
    assert "12" in printed.splitlines(), printed
