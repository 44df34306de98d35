"""Read the state of a member of etcd from its metrics.

Newer releases, such as 3.5.30, let only the user root call ``Status``. Everybody who can connect may read the metrics.

If neither call works, writes can't be refused before etcd fills up, and the server logs a warning. The operator must
then monitor the size, or upgrade etcd to 3.5.32 or 3.6.12.
"""

from __future__ import annotations

import errno
import re
import ssl
import urllib.request
from http.client import HTTPException
from typing import Final

from kvql_server.engines.etcd import etcd_pb2 as pb
from kvql_server.engines.etcd.address import Address

_SIZE: Final = "etcd_mvcc_db_total_size_in_bytes"
_VALUE: Final = re.compile(r'^(etcd_\w+)(?:\{server_version="(.*)"\})? (\S+)$', re.MULTILINE)


def read_status(place: str, address: Address, timeout_s: float) -> pb.StatusResponse:
    """Return what ``Status`` would answer. Raises OSError if the member does not show its metrics."""
    context = None
    if address.tls:
        context = ssl.create_default_context(cafile=address.ca)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # accept what gRPC accepts; Python 3.13 is stricter
        if address.cert is not None:
            context.load_cert_chain(address.cert, address.key)
    url = f"{'http' if context is None else 'https'}://{place}/metrics"
    # no proxy, as for all other calls to etcd
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    try:
        with opener.open(url, timeout=timeout_s) as answer:
            text = answer.read().decode()
    except (HTTPException, UnicodeDecodeError) as e:  # for example, because etcd ends while it answers
        raise OSError(errno.EIO, f"{url} cannot be read: {e!r}") from None
    found = {name: version or value for name, version, value in _VALUE.findall(text)}
    if _SIZE not in found:
        raise OSError(errno.ENODATA, f"{url} does not report the database size")
    return pb.StatusResponse(
        version=found.get("etcd_server_version", ""),
        header=pb.Header(member_id=1),
        leader=int(found.get("etcd_server_is_leader", 0)),
        db_size=int(float(found[_SIZE])),
        db_size_in_use=int(float(found.get("etcd_mvcc_db_total_size_in_use_in_bytes", 0))),
        db_size_quota=int(float(found.get("etcd_server_quota_backend_bytes", 0))),
    )
