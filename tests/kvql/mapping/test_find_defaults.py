"""``find`` agrees with the objects that it returns, even if their documents rely on the defaults of the class."""

from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from uuid import UUID, uuid4

import pydantic
import pytest

import kvql

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
START = datetime(2020, 1, 1, tzinfo=UTC)


class Role(Enum):
    USER = "user"
    ADMIN = "admin"


@dataclass
class Address:
    country: str = "DE"


@dataclass
class User:
    name: str
    plan: str = "free"
    level: int = 5
    active: bool = True
    role: Role = Role.USER
    credit: Decimal = Decimal("1.50")
    since: datetime = START
    tags: list[str] = field(default_factory=lambda: ["new"])
    home: Address = field(default_factory=Address)
    work: Address | None = None
    token: UUID = field(default_factory=uuid4)


@pytest.fixture
def users():
    with kvql.open(":memory:") as store:
        store["old"] = {"name": "Ann"}
        store["partial"] = {"name": "Bob", "level": 1, "home": {}, "work": {}}
        store["full"] = {
            "name": "Cy",
            "plan": "pro",
            "level": 9,
            "active": False,
            "role": "admin",
            "credit": 0,
            "tags": [],
            "since": "2026-01-01T00:00:00Z",
            "home": {"country": "FR"},
        }
        yield store.open("main", type=User)


@pytest.mark.parametrize(
    ("condition", "parameters", "expected"),
    [
        ("plan = ? AND level > ?", ["free", 2], "old"),
        ("plan = :plan", {"plan": "pro"}, "full"),
        ("plan IN ('pro', 'free')", [], "full old partial"),
        ("NOT (plan = 'pro')", [], "old partial"),
        ("value->>'plan' = 'free' AND value['level'] = 5", [], "old"),
        ("plan IS NULL", [], ""),
        ("plan IS MISSING", [], "old partial"),
        ("active", [], "old partial"),
        ("role = ? AND credit > 1", [Role.USER], "old partial"),
        ("since <= ?", [START], "old partial"),
        ("'new' = ANY (tags) AND tags[0] = 'new'", [], "old partial"),
        ("home.country = 'DE'", [], "old partial"),
        ("work.country = 'DE'", [], "partial"),
    ],
)
def test_a_condition_sees_the_defaults(users, condition, parameters, expected):
    assert [key for key, _ in users.find(condition, parameters)] == expected.split()


def test_the_order_sees_the_defaults(users):
    assert [user.level for _, user in users.find(order_by="level DESC")] == [9, 5, 1]


def test_a_comparison_that_the_default_fails_can_still_use_an_index(users):
    condition = "plan = ? AND (level > 7 OR level IN (1, 2))"
    assert users._kvql_coding_for(None).converter.with_defaults(condition, None, ["pro"]) == (condition, None)


def test_a_computed_default_that_no_document_has_is_refused(users):
    with pytest.raises(kvql.ProgrammingError, match="default of token"):
        list(users.find("token = 'a'"))


def test_other_kinds_of_values_get_no_defaults():
    class Options(pydantic.BaseModel):
        plan: str = "free"

    with kvql.open(":memory:") as store:
        store.update(number=1, text="a", empty={})
        assert dict(store.open("main", type=Options).find("plan = 'free'")) == {"empty": Options()}
        assert not dict(store.open("main", type=User).find("plan = 'free'"))
