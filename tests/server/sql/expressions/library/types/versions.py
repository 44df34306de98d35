"""Define the type ``semver``, as an example of a new type: versions such as ``1.10.0``, which comes after ``1.9.0``."""

import re
import struct

from kvql_server.sql.expressions.library.types.base import Ordered, define


@define("semver", oid=9900, array_oid=9901, size=6)
class Version(Ordered):
    def spell(self, text: str) -> str:
        found = re.fullmatch(r"v?([0-9]{1,4})\.([0-9]{1,4})(?:\.([0-9]{1,4}))?", text.strip())
        if found is None:
            raise ValueError
        return ".".join([str(int(number)) for number in found.groups("0")])

    def sort_key(self, value: str) -> str:
        return "".join([number.zfill(4) for number in self.spell(value).split(".")])

    def pack(self, value: str) -> bytes:
        return struct.pack("!3H", *map(int, value.split(".")))

    def unpack(self, data: bytes) -> str:
        return self.spell("{}.{}.{}".format(*struct.unpack("!3H", data)))
