"""Many rows of COPY are split together, with the same results as one by one."""

import random

import pytest
from kvql_server.frontends.postgres.copy_formats import Format, Rows

from kvql.errors import Error

USUAL = [b"", b"1", b"ab", b"\\N", b"-", b'""', b'"-"', b'a"b""c"d', b"a\\tb"]
UNUSUAL = [b"\\", b"\\.", b"\\\\N", b'"', b'""', b'"a,\n"', b"\r", b"\n", b"\t", b",", b"\n\\.\n"]


def read(form: Format, pieces: list[bytes], *, together: bool) -> tuple[object, int, int]:
    """Return the cells or the error, the number of the last line, and the number of cells that were split together."""
    rows = Rows(form)
    cells = []
    plain = 0
    try:
        for number, piece in enumerate(pieces, 1):
            rows.data += piece
            taken = rows.take_many() if together else []
            plain += len(taken)
            cells += taken + [cell for row in rows.take(is_last=number == len(pieces)) for cell in row]
    except Error as e:
        return e.message, rows.line, plain
    return cells, rows.line, plain


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"null": "-"},
        {"null": "\\"},
        {"header": True},
        {"format": "csv"},
        {"format": "csv", "null": "\\N"},
        {"format": "csv", "null": "-", "force_null": "a"},
        {"format": "csv", "escape": "\\"},
    ],
)
def test_rows_are_the_same_together_and_one_by_one(options):
    rng = random.Random(1)
    delimiter = b"," if "format" in options else b"\t"
    plain = 0
    for _ in range(500):
        form = Format(options, "abc"[: rng.randint(1, 3)])
        lines = [[rng.choice(USUAL if rng.random() < 0.9 else UNUSUAL) for _ in form.names] for _ in range(4)]
        end = rng.choice([b"\n", b"\n", b"\r\n"])
        data = end.join(map(delimiter.join, lines)) + rng.choice([b"", end])
        cut = rng.randrange(len(data))
        *expected, _ = read(form, [data[:cut], data[cut:]], together=False)
        *found, count = read(form, [data[:cut], data[cut:]], together=True)
        assert found == expected, data
        plain += count
    assert plain or options == {"null": "\\"}
