"""Define the type ``inet``. The module ``ipaddress`` is imported late, because it is large."""

from __future__ import annotations

from typing import Any

from kvql_server.sql.expressions.library.types.base import Conversion, Ordered, define


@define("inet", oid=869, array_oid=1041)
class Inet(Ordered):
    category = "I"
    has_sortable_terms = False  # released stores have the texts in their indexes, and MongoDB keeps these entries

    def spell(self, text: str) -> str:
        address = _interface(text)
        return str(address.ip if address.network.prefixlen == address.max_prefixlen else address)

    @property
    def cast_to_text(self) -> Conversion:
        return lambda value: str(_interface(value))  # it always has the length of the mask

    def sort_key(self, value: str) -> str:
        """Sort by family, network, length of the mask, and whole address (``network_cmp`` in PostgreSQL)."""
        address = _interface(value)
        bits = f"{int(address):0{address.max_prefixlen}b}"
        length = address.network.prefixlen
        return f"{address.version}{bits[:length]}/{bits[length:]}"

    def pack(self, value: str) -> bytes:
        address = _interface(value)
        family = 2 if address.version == 4 else 3
        return bytes([family, address.network.prefixlen, 0, len(address.packed), *address.packed])

    def unpack(self, data: bytes) -> str:
        from ipaddress import ip_address

        return self.spell(f"{ip_address(data[4:])}/{data[1]}")


def _interface(text: str) -> Any:
    from ipaddress import ip_interface

    return ip_interface(text)
