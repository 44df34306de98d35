"""Define the types ``inet``, ``cidr`` and ``macaddr``. The large module ``ipaddress`` is imported late."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, Final

from kvql.support.patterns import lazy_pattern
from kvql_server.sql.expressions.library.types.base import (
    Conversion,
    DataType,
    Ordered,
    Spelt,
    all_match,
    define,
    in_quotes,
)

_MAC: Final = lazy_pattern(r"HH([:-])HH(?:\1HH){4}|H{6}[:-]?H{6}|H{4}([.-])H{4}\2H{4}".replace("H", "[0-9a-f]"))
_MAPPED: Final = r"::ffff:([0-9a-f]{1,4}):([0-9a-f]{1,4})([/%].*)?"


@define("inet", oid=869, array_oid=1041)
class Inet(Ordered):
    category = "I"
    has_sortable_terms = False  # released stores have the texts in their indexes, and MongoDB keeps these entries

    width = 2

    def spell(self, text: str) -> str:
        address = interface(text)
        return _text_of(address.ip if address.network.prefixlen == address.max_prefixlen else address)

    @property
    def normal(self) -> Conversion:
        return _dotted  # earlier releases stored the spelling of their Python

    @property
    def cast_to_text(self) -> Conversion:
        return lambda value: _text_of(interface(value))  # it always has the length of the mask

    def sort_key(self, value: str) -> str:
        """Sort by family, network, length of the mask, and whole address (``network_cmp`` in PostgreSQL)."""
        address = interface(value)
        bits = f"{int(address):0{address.max_prefixlen}b}"
        length = address.network.prefixlen
        return f"{address.version}{bits[:length]}/{bits[length:]}"

    def pack(self, value: str) -> bytes:
        address = interface(value)
        family = 2 if address.version == 4 else 3
        return bytes([family, address.network.prefixlen, isinstance(self, Cidr), len(address.packed), *address.packed])

    def unpack(self, data: bytes) -> str:
        from ipaddress import ip_address

        return self.spell(f"{ip_address(data[4:])}/{data[1]}")

    def member_texts(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        byte = rb"(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
        return in_quotes(cells) if all_match(rb"(?:%b\.){3}%b" % (byte, byte), cells) else None


@define("cidr", oid=650, array_oid=651)
class Cidr(Inet):
    """A network. It is stored as an ``inet`` is, so that the two can be compared."""

    has_sortable_terms = True
    width = 1

    def spell(self, text: str) -> str:
        address, slash, length = text.partition("/")
        if slash and ":" not in address:  # as in 10/8
            address += ".0" * (3 - address.count("."))
        given = interface(address + slash + length)
        if given.ip != given.network.network_address:
            raise ValueError(text)
        return super().spell(str(given))

    def adapter(self, source: DataType) -> Conversion | None:
        return (lambda value: str(interface(value).network)) if isinstance(source, Inet) else None

    @property
    def has_json_spelling(self) -> bool:
        return True

    def format(self, value: str) -> str:
        return _text_of(interface(value))

    def format_all(self, values: Sequence[str]) -> None:
        return None


@define("macaddr", oid=829, array_oid=1040, size=6)
class MacAddress(Spelt):
    def spell(self, text: str) -> str:
        if not _MAC.fullmatch(text.strip().lower()):
            raise ValueError(text)
        return bytes.fromhex(re.sub("[-:.]", "", text)).hex(":")

    def pack(self, value: str) -> bytes:
        return bytes.fromhex(value.replace(":", ""))

    def unpack(self, data: bytes) -> str:
        return self.spell(data.hex())


def _dotted(value: Any) -> Any:
    """Write an IPv4 address inside IPv6 as PostgreSQL does: ``::ffff:10.1.2.3``, not ``::ffff:a01:203``."""
    if type(value) is not str or not value.startswith("::ffff:") or not (found := re.fullmatch(_MAPPED, value)):
        return value
    octets = bytes.fromhex(found[1].zfill(4) + found[2].zfill(4))
    return f"::ffff:{'.'.join(map(str, octets))}{found[3] or ''}"


def _text_of(address: object) -> str:
    return str(_dotted(str(address)))


def interface(text: str) -> Any:
    from ipaddress import ip_interface

    return ip_interface(text)
