"""Calls of ``strptime`` and the regular expression functions obey the deadline, and don't hold up other sessions."""

import random
import threading
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.library import match
from kvql_server.sql.functions import percent_formats, regexps, strftime

import kvql
import kvql.aio
from kvql.values import Json
from tests.repetitions import enough
from tests.server.here import serving

GROUPS = "(a*)" * 200
LONG_TEXT = "a" * 20_000
PARTS = ["a", "b", "é", ".", r"\(", "[(]", "[^)a]", "[]a(]", "[[:alpha:](]", r"\Q(a\E", r"\\", "^", "$", r"\b", ""]


def random_pattern(rng, depth=3):
    if not depth:
        return rng.choice(PARTS)
    inner = rng.choice(["", "", "|"]).join(random_pattern(rng, depth - 1) for _ in range(rng.randrange(1, 4)))
    opening = rng.choice(["(", "(", "(", "(?:", "(?i:", f"(?P<n{rng.getrandbits(40)}>"])
    return f"{opening}{inner}){rng.choice(['', '', '', '', '', '*', '+', '?', '??', '*?', '+?', '{1,2}', '{2,}'])}"


def test_groups_that_are_found_later_are_the_same(monkeypatch):
    def spans(regex, text):
        return [[one.span(number) for number in range(one.re.groups + 1)] for one in regex.matches(text, 0)]

    rng = random.Random(1)
    monkeypatch.setattr(match, "_GROUPS_AT_ONCE", 3)
    for _ in range(enough(150, soak=30_000)):
        pattern = random_pattern(rng)
        text = "".join(rng.choices("aabé( \\", k=12)).encode()
        regex = match.compiled_regex.__wrapped__(pattern, False, captures=True)
        expected = spans(regex, text)
        regex._quick_length = -1
        assert spans(regex, text) == expected, (pattern, text)


def test_one_group_of_many_is_extracted_without_the_others(monkeypatch):
    compiled = []
    compile = match._library().compile
    monkeypatch.setattr(match._library(), "compile", lambda *a, **k: compiled.append(one := compile(*a, **k)) or one)
    text = "a" * 100_000 + "b"
    assert regexps.extract(text, f"(a*)(b){GROUPS}", 2) == "b"
    assert [one.groups for one in compiled] == [202, 0, 1]


def test_a_long_format_is_read_like_a_short_one(monkeypatch):
    rng = random.Random(1)
    specifiers = ["%Y", "%-m", "%d", "%b", "%A", "%H", "%M", "%z", "%f", "%%", " ", " - ", "T", "%c"]
    cases = []
    for _ in range(300):
        format = "".join(rng.choices(specifiers, k=rng.randrange(1, 6)))
        text = strftime.strftime(datetime(2026, 3, 4, 5, 6, 7, tzinfo=UTC), format)
        cases.append((rng.choice(["", " \n"]) + text[: rng.choice([3, 99, 99])] + rng.choice(["", "\t", "x"]), format))
    expected = [percent_formats.parse_time(*case) for case in cases]
    monkeypatch.setattr(percent_formats, "_parser", lambda format, own=percent_formats._parser: (None, own(format)[1]))
    assert [percent_formats.parse_time(*case) for case in cases] == expected
    assert 50 < expected.count(None) < 250


@pytest.mark.guarantee("progress")
@pytest.mark.parametrize(
    ("function", "arguments"),
    [
        (strftime.try_strptime, ("x", Json.dump(["%c" * 490, "%c" * 491]))),
        (strftime.strptime, ("x", Json.dump(["%c" * 490, "%c" * 491]))),
        (regexps.extract_named, (LONG_TEXT, GROUPS, Json.dump([f"k{n}" for n in range(200)]))),
        (regexps.first_match, (LONG_TEXT, GROUPS)),
        (regexps.first_match, (LONG_TEXT, "(?#u)" + "(a*?)" * 100 + "$")),
        (regexps.extract_all, (LONG_TEXT, "a*b|a")),
        (regexps.replace, (LONG_TEXT, "a*b|a", "", "g")),
    ],
)
def test_the_deadline_ends_a_single_call(function, arguments):
    class EndsAfterOneCheck(Work):
        def check(self):
            super().check()
            self.renew(-1)

    with pytest.raises(kvql.Error) as caught:
        EndsAfterOneCheck(60).compute(function, *arguments)
    assert caught.value.sqlstate == "57014"


@pytest.mark.long
@pytest.mark.parametrize(
    "statement",
    [
        "SELECT regexp_extract_all(v, 'a*b|a') FROM t",
        "SELECT count(*) FROM t, regexp_split_to_table(v, 'a*b|a') AS part",
        "INSERT INTO t VALUES (1, '') ON CONFLICT (id) DO UPDATE SET v = regexp_replace(t.v, 'a*b|a', '', 'g')",
    ],
)
def test_the_timeout_reaches_a_search_in_a_statement(statement):
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE t (id int PRIMARY KEY, v text)")
        con.execute("INSERT INTO t VALUES (1, repeat('a', 500000))")
        with pytest.raises(kvql.Error) as caught:
            con.execute(statement, timeout=0.1).fetchall()
    assert caught.value.sqlstate == "57014"  # and not the limit for the searches in one string, which comes later


@pytest.mark.long
def test_a_prepared_statement_leaves_a_slow_search_to_the_general_path(monkeypatch):
    too_costly = Mock(wraps=match.too_costly)
    monkeypatch.setattr(match, "too_costly", too_costly)
    query = "SELECT regexp_extract_all(v, 'a*b|a') FROM t WHERE id = ?"
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE t (id int PRIMARY KEY, v text)")
        con.execute("INSERT INTO t VALUES (1, 'a'), (2, repeat('a', 500000)), (3, repeat('a', 4000))")
        for _ in range(5):
            con.execute(query, [1])
        assert con.execute(query, [3]).fetchone() == (["a"] * 4000,)
        with pytest.raises(kvql.Error) as caught:
            con.execute(query, [2], timeout=0.1)
    assert caught.value.sqlstate == "57014" and not too_costly.called


@pytest.mark.guarantee("progress")
@pytest.mark.long
async def test_a_server_searches_long_texts_in_a_thread(monkeypatch):
    threads = []

    def spy(owner, name):
        function = getattr(owner, name)

        def note(*arguments):
            threads.append(threading.current_thread())
            return function(*arguments)

        monkeypatch.setattr(owner, name, note)

    spy(match.Regex, "search")
    spy(strftime, "parse_time")
    formats = "(SELECT array_agg(repeat('%c', 490) || n) FROM generate_series(1, 100) AS n)"
    async with serving("admin") as here:
        url = f"kvql://admin@127.0.0.1:{here.port}/main"
        async with await kvql.aio.connect(url, password="word", insecure=True, autocommit=True) as con:
            await con.execute("CREATE TABLE t (id int PRIMARY KEY, v text)")
            await con.execute("INSERT INTO t SELECT n, repeat('a', 7000 + n) FROM generate_series(1, 100) AS n")
            for statement, parameters in [
                ("SELECT max(regexp_extract(v, '(a)', 1)) FROM t", []),
                *[("SELECT regexp_extract_all(v, ?) FROM t WHERE id = ?", ["a+", 1])] * 4,
                ("SELECT count(*) FROM t, regexp_matches(v, 'a+') AS found", []),
                ("INSERT INTO t VALUES (1, '') ON CONFLICT (id) DO UPDATE SET v = regexp_substr(t.v, 'a+')", []),
                (f"SELECT try_strptime('x', {formats})", []),
            ]:
                threads.clear()
                await con.execute(statement, parameters)
                assert threads and threading.main_thread() not in threads, statement
