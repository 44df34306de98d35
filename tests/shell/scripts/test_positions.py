"""Lines and columns in a text that is read in chunks, and invalid UTF-8."""

from __future__ import annotations

import io

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvql.errors import Error
from kvql.files.positions import Positions
from kvql.files.text import decoded
from kvql.span import position


@given(st.text("ab\n", max_size=60), st.integers(1, 7), st.data())
def test_positions_agree_with_the_whole_text(text: str, size: int, data: st.DataObject) -> None:
    positions = Positions(iter([text[i : i + size] for i in range(0, len(text), size)]))
    assert "".join(positions) == text
    offsets = sorted(data.draw(st.lists(st.integers(0, len(text)), max_size=5)))
    assert [positions.at(o) for o in offsets] == [position(text, o) for o in offsets]


def test_passed_chunks_are_dropped() -> None:
    positions = Positions(f"line {i}\n" for i in range(10_000))
    for i, _ in enumerate(positions):
        positions.release(i * 6)
    assert len(positions._kept) < 5_000
    positions.release(1 << 40)
    assert len(positions._kept) == 1


def test_a_byte_order_mark_is_dropped_at_the_start_only() -> None:
    assert "".join(decoded(io.BytesIO("\ufeffPUT a \ufeff".encode()))) == "PUT a \ufeff"


def test_a_character_between_two_reads_is_whole() -> None:
    class Dribble(io.BytesIO):
        def read1(self, size: int | None = -1) -> bytes:
            return super().read1(1)

    assert "".join(decoded(Dribble("é名🎉".encode()))) == "é名🎉"


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("lines", [1, 100_000])
def test_the_error_names_the_line_of_an_invalid_byte(end: str, lines: int) -> None:
    valid = f"PUT a 1;{end}" * lines + "PUT b "
    chunks: list[str] = []
    with pytest.raises(Error) as caught:
        chunks.extend(decoded(io.BytesIO(valid.encode() + b"\xff2;")))
    assert "".join(chunks) == valid
    assert caught.value.message == f"invalid UTF-8: byte 0xff on line {lines + 1}"
    assert caught.value.sqlstate == "42601"
