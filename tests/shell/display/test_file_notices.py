"""The shell reports only the columns of a file that a statement uses, and repeats only the rejected rows."""

import io

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.main import main
from kvql_shell.render import Format, Style
from kvql_shell.scripts.data_file import Opened
from kvql_shell.session import Access, Session


@pytest.mark.parametrize("is_target", [False, True])
def test_each_column_is_reported_once_when_it_is_used(tmp_path, is_target):
    path = tmp_path / "wide.csv"
    names = [f"w{n}" for n in range(15)]
    path.write_text(f"name,{','.join(names)}\n" + f"a{',1' * 15}\n" * 3 + f"b{',NA' * 15}\n")
    err = io.StringIO()
    output = Output(io.StringIO(), err, Format.TABLE, Style())
    session = Session(Access(Target(":memory:")))
    if is_target:
        session.file = Opened(str(path), session.client, output)
        assert "NOTICE" not in err.getvalue()
    shell = Shell(session, output)
    shell.ask = lambda _question: True

    def printed(columns, alias=""):
        start = err.tell()
        shell.run(f"SELECT {columns} FROM {'wide' if is_target else repr(str(path))} {alias}")
        text = err.getvalue()[start:]
        return [name for name in names if f"column {name} " in text]

    assert printed("name") == []
    assert printed("w14") == ["w14"]
    assert printed("w14, w2", "AS f") == ["w2"]
    session.close()


@pytest.mark.parametrize(
    ("query", "notice"),
    [
        ("SELECT count(*) WHERE paid LIKE 'yes'", "LIKE is case-sensitive"),
        ("SELECT count(n) / count(*)", "counts are integers"),
    ],
)
def test_a_target_file_points_out_habits_from_other_databases_once(tmp_path, query, notice):
    path = tmp_path / "orders.csv"
    path.write_text("n,paid\n1,Yes\n,No\n")
    err = io.StringIO()
    output = Output(io.StringIO(), err, Format.TABLE, Style())
    session = Session(Access(Target(":memory:")))
    session.file = Opened(str(path), session.client, output)
    shell = Shell(session, output)
    shell.ask = lambda _question: True
    shell.run(query)
    shell.run(query)
    session.close()
    assert err.getvalue().count(notice) == 1


@pytest.mark.parametrize(("options", "code"), [([], 0), (["--strict"], 3)])
def test_strict_validates_the_unused_columns_of_a_target_file(tmp_path, capsys, options, code):
    path = tmp_path / "orders.csv"
    path.write_text("id,n\n1,7\n2,x\n3,3\n")
    assert main([str(path), *options, "-c", "SELECT count(*)"]) == code
    assert ("column n " in capsys.readouterr().err) == bool(options)
