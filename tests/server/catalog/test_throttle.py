"""Guessing passwords: the number of guesses is limited, and other users can still log in."""

from __future__ import annotations

import asyncio
import json
import logging
import sys
from pathlib import Path

import pytest
from kvql_server.catalog.throttle import Throttle, address_of
from kvql_server.system import audit

from kvql import errors
from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from tests.server.support import Wire, get, put, refused
from tests.servers import PASSWORDS, Server

HERE, ELSEWHERE = "192.0.2.1", "192.0.2.2"
RIGHT = "correct horse"


class Logins:
    """A throttle with a clock that the test controls, and a check that counts its calls."""

    def __init__(self) -> None:
        self.now_s = 1000.0
        self.throttle = Throttle(lambda: self.now_s)
        self.tried: list[tuple[str, str]] = []

    async def log_in(self, user: str, password: str, address: str = HERE) -> str:
        """Try to log in. Return ``in``, ``wrong`` or the SQLSTATE of the refusal."""

        async def check() -> bool:
            self.tried.append((user, password))
            await asyncio.sleep(0)  # yield, as the real check does
            return password == RIGHT

        try:
            return "in" if await self.throttle.attempt(user, address, check) else "wrong"
        except Error as e:
            return e.sqlstate


@pytest.fixture
def logins() -> Logins:
    return Logins()


@pytest.mark.long
async def test_10_000_sequential_guesses_all_fail(logins: Logins) -> None:
    for number in range(9_999):
        assert await logins.log_in("ann", f"guess {number}") != "in"
        logins.now_s += 0.005
    assert await logins.log_in("ann", RIGHT) == errors.LIMIT
    assert len(logins.tried) == 5
    logins.now_s += 60
    assert await logins.log_in("ann", RIGHT) == "in", "the limit is temporary"


async def test_concurrent_guesses_have_the_same_limit(logins: Logins) -> None:
    guesses = [logins.log_in("ann", f"guess {number}") for number in range(400)]
    assert set(await asyncio.gather(*guesses, logins.log_in("ann", RIGHT))) == {"wrong", errors.LIMIT}
    assert len(logins.tried) == 5


async def test_concurrent_correct_passwords_all_succeed(logins: Logins) -> None:
    for user in ("ann", "ann", "bob"):
        await logins.log_in(user, "mistyped")
    attempts = [logins.log_in(f"user{number % 70}", RIGHT) for number in range(200)]
    assert set(await asyncio.gather(*attempts, *(logins.log_in("ann", RIGHT) for _ in range(50)))) == {"in"}


async def test_a_successful_login_does_not_reset_the_limit(logins: Logins) -> None:
    """Otherwise an attacker could guess freely from the address of a client that logs in often."""
    for _ in range(100):
        await logins.log_in("ann", RIGHT)
        await logins.log_in("ann", "guess")
    assert logins.tried.count(("ann", "guess")) == 5


async def test_guesses_whose_client_leaves_count(logins: Logins) -> None:
    for _ in range(20):
        guess = asyncio.create_task(logins.log_in("ann", "guess"))
        for _ in range(2):  # now the checks are running
            await asyncio.sleep(0)
        guess.cancel()
        await asyncio.wait({guess})
        assert guess.cancelled()
    assert len(logins.tried) == 5


async def test_failures_with_other_names_do_not_delay_recent_users(logins: Logins) -> None:
    assert await logins.log_in("ann", RIGHT) == "in"
    for number in range(1000):
        await logins.log_in(f"nobody{number}", "guess")
    assert len(logins.tried) == 1 + 50
    assert await logins.log_in("bob", RIGHT) == errors.LIMIT, "nobody knows yet whether bob is one of the guesses"
    for _ in range(100):
        assert await logins.log_in("ann", RIGHT) == "in"
    logins.now_s += 10
    assert await logins.log_in("bob", RIGHT) == "in"


async def test_failures_with_a_users_name_delay_everybody_at_the_address(logins: Logins) -> None:
    assert await logins.log_in("ann", RIGHT) == "in"
    for _ in range(5):
        await logins.log_in("ann", "guess")
    assert await logins.log_in("ann", RIGHT) == errors.LIMIT, "or guessing would be free"
    assert await logins.log_in("bob", RIGHT) == "in"
    assert await logins.log_in("ann", RIGHT, ELSEWHERE) == "in"


async def test_refused_attempts_do_not_count(logins: Logins) -> None:
    async def busy() -> bool:
        raise errors.error(errors.LIMIT, "too many logins at once")

    for _ in range(100):
        with pytest.raises(Error, match="at once"):
            await logins.throttle.attempt("ann", HERE, busy)
    assert await logins.log_in("ann", RIGHT) == "in"


@pytest.mark.long
async def test_memory_is_limited(logins: Logins) -> None:
    for number in range(22_000):
        name = f"{number:05}".ljust(128, "\N{GRINNING FACE}")
        await logins.log_in(name, RIGHT if number % 2 else "guess", f"192.0.{number // 250}.{number % 250}")
    kept = [*logins.throttle._counts, *logins.throttle._known]
    assert len(kept) <= 2 * Throttle.KEPT_MAX
    assert sum(sys.getsizeof(key) + sum(map(sys.getsizeof, key)) for key in kept) < 16 * 2**20
    assert not logins.throttle._lines


async def test_a_limit_is_logged_once_until_it_opens_again(logins: Logins, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "kvql.audit")
    for _ in range(2):
        for _ in range(1000):
            await logins.log_in("ann", "guess")
        logins.now_s += 60
    assert [record.getMessage() for record in caplog.records] == ["login"] * 2


@pytest.mark.parametrize(
    ("peer", "address"),
    [
        ("ipv4:192.0.2.7:50123", "192.0.2.7"), ("unix:", "unix"), ("unix:/run/kvql", "unix"),
        ("ipv6:%5B2001:db8:1:2:3:4:5:6%5D:443", "2001:db8:1:2::/64"), ("ipv6:[2001:db8:1:2::9]:1", "2001:db8:1:2::/64"),
        ("ipv6:%5B::ffff:192.0.2.7%5D:443", "192.0.2.7"), ("ipv6:%5Bfe80::1%25eth0%5D:443", "fe80::/64"),
    ],
)  # fmt: skip
def test_addresses(peer: str, address: str) -> None:
    assert address_of(peer) == address


# ── over the wire ─────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.long
@pytest.mark.parametrize("form", ["text", "json"])
def test_another_client_and_the_log_while_names_are_guessed(tmp_path: Path, form: str) -> None:
    server = Server(tmp_path / "s", engine="memory", arguments=("--log-format", form)).start()
    other, attacker = Wire(server, "user"), Wire(server, log_in=False)
    other.execute(put([("a", 1)]))
    long = "\n" + "\x1b" * 3_000_000
    for name in (long, "x" * 129, "two\nlines", "", *(f"nobody{number}" for number in range(60))):
        refused(lambda name=name: attacker.stub.Login(pb.LoginRequest(user=name, password="guess")))
        assert other.rows(get("a")) == [("a", 1)]
    other.stub.Login(pb.LoginRequest(user="user", password=PASSWORDS["user"]))
    other.close()
    attacker.close()
    assert server.stop() == 0
    log = server.logs[-1].read_text()
    assert "nobody0" in log
    assert len(log) < 64 * 1024
    assert "\\u001b" not in log and "lines" not in log


@pytest.mark.parametrize("formatter", [audit._Lines(), audit._JsonLines()])
def test_every_field_of_an_event_is_shortened(formatter: logging.Formatter, caplog: pytest.LogCaptureFixture) -> None:
    long = "\n" + "\x1b" * 1_000_000
    audit.event("drop_namespace", long, actor=long, peer=long, what=long)
    line = formatter.format(caplog.records[-1])
    assert len(line) < 4 * 6 * 310 and "\n" not in line
    assert json.dumps("\x1b" * 200)[1:-1] in line
