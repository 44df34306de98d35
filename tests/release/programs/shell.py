"""The commands: their exit codes, their output for programs, and the codes of their errors."""

import io
import re
import shlex
import shutil
import subprocess
from pathlib import Path
from unittest import mock

import given
from kvql_shell.main import main


def kvql(line, typed=""):
    """Run the command in this process, because a new one spends most of its time on imports."""
    stdin = io.TextIOWrapper(io.BytesIO(typed.encode()), encoding="utf-8")
    with (
        open("out", "w", encoding="utf-8") as stdout,
        open("err", "w", encoding="utf-8") as stderr,
        mock.patch.multiple("sys", stdin=stdin, stdout=stdout, stderr=stderr),
    ):
        code = main(shlex.split(line))
    return code, Path("out").read_bytes(), re.findall(r"ERROR (\w{5})", Path("err").read_text("utf-8"))


def code(line, typed=""):
    """Leave out the output, where it is for people."""
    return kvql(line, typed)[::2]


code("./s --create", """PUT a 1, b 'x,"y"', c {"tags": ["ü"], "n": 1.50}, d NULL, e '=1+1';""")
kvql("./s -c 'GET a'")
kvql("./s --format csv -c 'SELECT *'")
kvql("./s --format csv --no-header --escape-formulas -c 'SELECT *'")
kvql("./s --format tsv -c 'SELECT *'")
kvql("./s --format json -c 'SELECT *'")
kvql("./s --format jsonl -c 'SELECT *'")
kvql("./s --format kvql -c 'SELECT *'")
kvql("./s --format markdown -c 'SELECT *'")
kvql("./s --format raw -c 'GET b'")
kvql("./s --format vertical -c 'GET c'")
kvql("./s --format jsonl --set a=7 --set-json b=[1] -c 'SELECT :a AS a, :b AS b'")
kvql("./s -c 'GET z'")
kvql("./s -c 'SELEKT'")
kvql("./s -c 'SELECT :missing'")
kvql("./s --colour")
kvql("./s --read-only -c 'PUT z 1'")
kvql("./s", "GET z; GET a;")
kvql("./s --continue", "GET z; GET a;")
code("./s", "BEGIN; PUT lost 1;"), kvql("./s -c 'HAS lost'")
kvql("./s --strict", "SELECT key WHERE tags = 'ü';")
kvql("./s --strict", "SELECT key WHERE value > 0;")
kvql("./absent -c COUNT"), Path("absent").exists()

shutil.copy("examples/orders.csv", "orders.csv")
code("./s --strict", "IMPORT FROM 'orders.csv' INTO orders KEY id;")
kvql("./s --format jsonl", "SELECT city, sum(total), min(day) FROM orders GROUP BY city ORDER BY city;")
code("./s", "EXPORT (SELECT * FROM orders LIMIT 2) TO 'two.jsonl';"), Path("two.jsonl").read_bytes()
kvql("./s", "SELECT * FROM 'two.jsonl';")
code("./s", "IMPORT FROM 'absent.csv' INTO orders KEY id;")
Path("ragged.csv").write_text("id,n\n1,2\n2,3,4\n"), Path("names.csv").write_text("name\nann\nbob\n")
code("./s --strict", "IMPORT FROM 'ragged.csv' INTO ragged;")
kvql("./s --strict", "SELECT * FROM 'names.csv';")
# a query can validate columns that it doesn't use
Path("ambiguous.csv").write_text('id,amount\n1,"1,234"\n2,"5,001"\n')
code("./s --strict", "SELECT count(*) FROM 'ambiguous.csv';")
code("ambiguous.csv --strict", "SELECT count(*);")
Path("day1.csv").write_text("id,n\n1,2\n"), Path("day2.csv").write_text("id,m\n2,3\n")
code("./s --strict", "SELECT count(*) FROM 'day*.csv';")

Path("good.kvql").write_text("upsert n 1;\nselect   value where key='n';\n")
Path("bad.kvql").write_text("PUT early 1;\nSELECT (;\n")
kvql("run good.kvql ./s")
kvql("run bad.kvql ./s"), kvql("./s -c 'HAS early'")
kvql("run absent.kvql ./s")
code("./s", "ASSERT 1 = 2;")
code("check good.kvql"), code("check bad.kvql")
kvql("fmt good.kvql"), code("fmt --check good.kvql"), code("fmt -w good.kvql"), code("fmt --check good.kvql")
Path("steps").mkdir(), Path("steps/001_t.kvql").write_text("CREATE TABLE t (id int PRIMARY KEY, s text UNIQUE);")
code("migrate steps ./m --create"), code("migrate steps ./m"), code("migrate steps ./m --status"), kvql("schema ./m")
Path("steps/001_t.kvql").write_text("CREATE TABLE u (id int);"), code("migrate steps ./m")
code("copy ./s ./copied --create"), kvql("./copied -c COUNT")
# a guarded copy that adds a view ignores changes to unrelated tables
code("./staging --create", "PUT a 2; CREATE VIEW v AS SELECT 1 AS n;")
code("./live --create", "PUT a 1; CREATE TABLE logs (id int); CREATE TABLE scratch (id int);")
reviewed = int(kvql("./live --format csv --no-header", "SHOW HISTORY LIMIT 1;")[1].split(b",")[0])
code("./live", "ALTER TABLE logs RENAME TO old_logs; DROP TABLE scratch PURGE;")
code(f"copy ./staging ./live --all --replace --if-revision {reviewed}")

server = given.empty_server()
Path("password").touch(0o600), Path("wrong").touch(0o600)
Path("password").write_text(given.PASSWORD), Path("wrong").write_text("wrong")
login = f"{server.url}/main --ca {server.ca} --password-file"
code(f"ping {login} password"), code(f"{login} wrong -c COUNT")
kvql(f"{login} password --format json", "PUT a 1; GET a; GET z;")
subprocess.run(["kvql", "./s", "-c", "GET z"]).returncode
subprocess.run(["kvql-server", "verify", "./m"]).returncode
