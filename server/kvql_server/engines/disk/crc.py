"""Compute the checksum (CRC-32) of long data from the checksums of its pieces."""

from __future__ import annotations

from typing import Final

_POLYNOMIAL: Final = 0xEDB88320
"""The polynomial that defines CRC-32 in zlib and RFC 1952. Its lowest bit stands for the highest power of x."""
_ONE: Final = 1 << 31


def combine(first: int, second: int, length: int) -> int:
    """Return the CRC-32 of two joined pieces. ``first`` and ``second`` are the CRC-32 of each piece, and ``length`` is
    the length of the second piece in bytes.

    Appending ``length`` zero bytes to the first piece multiplies its checksum by x to the power of 8 * length; then the
    second checksum is added. zlib does the same in ``crc32_combine``
    (https://github.com/madler/zlib/blob/master/crc32.c).
    """
    # start with the factor x^0, which is 1, and with x^8, the factor for one appended zero byte
    factor, square = _ONE, _ONE >> 8
    while length:
        if length & 1:
            factor = _times(factor, square)
        square = _times(square, square)
        length >>= 1
    return _times(factor, first) ^ second


def _times(a: int, b: int) -> int:
    """Multiply two polynomials, and return the remainder after division by the polynomial of CRC-32."""
    product = 0
    for _ in range(32):
        if a & _ONE:
            product ^= b
        a = a << 1 & 0xFFFFFFFF
        b = b >> 1 ^ (_POLYNOMIAL if b & 1 else 0)
    return product
