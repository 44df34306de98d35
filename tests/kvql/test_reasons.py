"""Errors and notices carry a reason, without changing how existing programs can use them."""

import copy
import pickle

import pytest
from kvql_server.frontends.grpc.status import status_of

import kvql
from kvql import errors
from kvql.errors import Reason
from kvql.protocol import codec
from kvql.result import WarningNotice
from kvql.v1 import kvql_pb2 as pb


def pickled(value):
    return pickle.loads(pickle.dumps(value))  # noqa: S301 - pickled in this line


@pytest.mark.parametrize(
    ("statement", "reason", "subject"),
    [
        ("PUT a 2", Reason.KEY_EXISTS, "a"),
        ("GET b", Reason.KEY_NOT_FOUND, "b"),
        ("ALTER NAMESPACE main SET (max_keys = 1); PUT b 1", Reason.NAMESPACE_QUOTA, "main"),
        ("SELECT 'never'::date", Reason.INVALID_TIME, None),
        ("SELECT 1 / 0", None, None),
    ],
)
def test_the_reason_of_an_error_reaches_the_client(target, statement, reason, subject):
    with kvql.connect(**target, autocommit=True) as con, pytest.raises(kvql.Error) as caught:
        con.executescript(f"PUT a 1; {statement}")
    assert (caught.value.reason, caught.value.facts.get("subject")) == (reason, subject)


def test_the_reason_of_a_notice_reaches_the_client(target):
    with kvql.connect(**target, autocommit=True) as con:
        [notice] = con.execute("DROP TABLE IF EXISTS absent").notices
    assert notice.reason == Reason.SKIPPED


def test_a_notice_keeps_its_reason_and_is_still_a_triple():
    plain = WarningNotice("message", "hint")
    notice = plain.about(reason=Reason.ABSENT_FIELD, subject="a", suggestion="b")
    done = pb.Done()
    codec.encode_notices([notice], done.notices)
    for kept in (pickled(notice), copy.copy(notice), notice._replace(hint="hint"), *codec.decode_notices(done.notices)):
        assert tuple(kept) == ("message", "hint", "00000")
        assert (kept.reason, kept.subject, kept.suggestion, kept.severity) == ("absent_field", "a", "b", "WARNING")
    assert plain.reason is None


def test_an_error_keeps_even_an_unknown_reason():
    error = errors.error(errors.LIMIT, "message").about(reason="from_a_newer_server", subject="a")
    in_status = codec.error_in_status(status_of(error).metadata)
    for kept in (pickled(error), codec.decode_error(codec.encode_error(error)), in_status):
        assert (kept.reason, kept.facts["subject"]) == ("from_a_newer_server", "a")
