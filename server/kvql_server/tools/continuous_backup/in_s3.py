"""Keep the objects of a backup in S3, through obstore.

obstore reports every 404 as a missing object, and every 409 as an existing one. Neither status proves that: a proxy
may return 404 while its backend restarts, and S3 returns 409 for a write that should be retried. So an object only
counts as missing if the bucket's listing agrees.

Every object is sent with the checksum that Object Lock requires. ``storage_interface`` has the timeouts, and
``far_end`` the retries.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any, Final, Literal

from obstore.exceptions import AlreadyExistsError, BaseError, PermissionDeniedError, UnauthenticatedError
from obstore.store import S3Store

from kvql_server.system.backup_options import S3Address
from kvql_server.tools.continuous_backup import storage_interface
from kvql_server.tools.continuous_backup.errors import Away, Busy, Denied, NoBucket, StillListed
from kvql_server.tools.continuous_backup.storage_interface import Listed

PAGE_NAMES = 1000
_SECRETS: Final = ("AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_ACCESS_KEY_ID")
_CAUSE_LENGTH_MAX: Final = 200
_LASTING: Final = re.compile(r"30\d|40[013567]|501")
"""The statuses of HTTP that a repetition does not change."""
_PASSING: Final = ("RequestTimeout", "BadDigest", "IncompleteBody", "XAmzContentSHA256Mismatch")
"""The codes of S3 that come with such a status, but mean that a request was harmed on its way."""
_SIMILAR_NAMES_MAX: Final = 50
"""More than the number of objects whose names can differ only in the last character."""
_SHORT_BYTES: Final = 1 << 16
_UNTRUSTED_HINT: Final = "; if the provider uses a private CA, set AWS_CA_BUNDLE to a file with the CA's certificate"


class _Unsupported(Denied):
    """The provider does not accept some part of the request."""

    def __init__(self, message: str, *, is_unimplemented: bool) -> None:
        super().__init__(message)
        self.is_unimplemented = is_unimplemented


def _read_bundle(path: str) -> bytes:
    try:
        return Path(path).read_bytes()
    except OSError as e:  # callers would take a FileNotFoundError for a missing object
        raise Away(f"cannot read the AWS_CA_BUNDLE file {path}: {e.strerror}") from None


class InS3:
    """Implements ``Objects``."""

    def __init__(self, address: S3Address) -> None:
        self._address = address
        self._where = address.name + (f" at {address.endpoint}" if address.endpoint else "")
        self._clients: dict[tuple[bool, bool], S3Store] = {}
        self._sends_checksums = True
        with self._translated():
            self._store = self._client(is_long_upload=False, has_checksum=True)

    def _client(self, *, is_long_upload: bool, has_checksum: bool) -> S3Store:
        if (known := self._clients.get((is_long_upload, has_checksum))) is not None:
            return known
        address = self._address
        config: dict[str, Any] = {}
        if address.endpoint:  # obstore prefers the second, and would take it from the environment
            config |= {"endpoint": address.endpoint, "aws_endpoint_url_s3": address.endpoint}
        if has_checksum:
            config["checksum_algorithm"] = "SHA256"
        options: Any = {
            "allow_http": address.endpoint.startswith("http:"),
            "timeout": timedelta(seconds=storage_interface.TRANSFER_BYTES_MAX / storage_interface.RATE_MIN),
        }
        if address.ca_bundle:
            options["root_certificate"] = _read_bundle(address.ca_bundle)
        if not is_long_upload:  # obstore counts the time of an upload as silence
            options["read_timeout"] = timedelta(seconds=storage_interface.LIMIT_S)
        client = S3Store(
            address.bucket,
            prefix=address.prefix or None,
            region=address.region,
            client_options=options,
            # obstore would report our own object as that of another writer
            retry_config={"max_retries": 0},
            **config,
        )
        self._clients[is_long_upload, has_checksum] = client
        return client

    def below(self, folder: str) -> InS3:
        return InS3(replace(self._address, prefix=f"{self._address.prefix}/{folder}".lstrip("/")))

    @contextmanager
    def _translated(self) -> Iterator[None]:
        try:
            yield
        except (BaseError, OSError, ValueError) as e:
            raise self._error(e) from None

    def _error(self, error: Exception) -> Away:
        """Keep only the cause. The text of the error has the whole answer, which may repeat keys."""
        text = str(error)
        for secret in filter(None, map(os.environ.get, _SECRETS)):
            text = re.sub(rf"(?<![A-Za-z0-9]){re.escape(secret)}(?![A-Za-z0-9])", "…", text)
        status = re.search(r"status code: (\d{3})[\w ]*", text)
        code = re.search(r"<Code>(\w+)</Code>", text)
        if code is not None and code[1] == "NoSuchBucket":
            return NoBucket(f"cannot use {self._where}: the bucket does not exist")
        if status is None and "TimedOut" in text:
            return Away(f"{self._where} did not respond within {storage_interface.LIMIT_S:g} seconds")
        if status is None:
            causes = re.findall(r'message: "([^"]+)"|(InvalidCertificate|IncompleteMessage)', text)
            cause = "".join(causes[-1]) if causes else re.sub(r" in [\d.]+\w?s\b", "", text.partition("\n")[0])
            hint = _UNTRUSTED_HINT if "UnknownIssuer" in text else ""
            return Away(f"cannot reach {self._where}: {cause[:_CAUSE_LENGTH_MAX]}{hint}")
        answer = status[0].removeprefix("status code: ") + (f" ({code[1]})" if code else "")
        if isinstance(error, PermissionDeniedError | UnauthenticatedError) or status[1] in ("401", "403"):
            return Denied(f"access to {self._where} is denied: {answer}; check the credentials and their permissions")
        message = f"cannot use {self._where}: the server returned {answer}"
        if status[1] == "404":  # not Busy, because a mistyped endpoint returns this too
            return Away(message)
        if not _LASTING.fullmatch(status[1]) or (code is not None and code[1] in _PASSING):
            return Busy(message)
        if status[1] in ("400", "501"):
            return _Unsupported(message, is_unimplemented=status[1] == "501" or "NotImplemented" in answer)
        return Denied(message)

    def prepare(self, device: int | None) -> None:
        """Do nothing: a prefix needs no preparation."""

    def put(self, name: str, data: bytes) -> None:
        self._write(name, data, "overwrite")

    def create(self, name: str, data: bytes) -> bool:
        try:
            return self._write(name, data, "create")
        except _Unsupported as e:
            if not e.is_unimplemented:
                raise
            raise Denied(
                f"{e}; use a provider that supports conditional writes (If-None-Match), which backups require"
            ) from None

    def _write(self, name: str, data: bytes, mode: Literal["create", "overwrite"]) -> bool:
        """Send a checksum if the provider accepts it. A bucket with Object Lock demands one."""

        def attempt(*, has_checksum: bool) -> bool:
            with self._translated():
                client = self._client(is_long_upload=len(data) > _SHORT_BYTES, has_checksum=has_checksum)
                try:
                    client.put(name, data, mode=mode, use_multipart=False)
                except AlreadyExistsError as e:
                    # some providers return 409 instead of 412 if the object exists
                    if mode != "create" or ("status code: 409" in str(e) and not self.exists(name)):
                        raise
                    return False
            return True

        has_checksum = self._sends_checksums
        try:
            return attempt(has_checksum=has_checksum)
        except _Unsupported:
            is_written = attempt(has_checksum=not has_checksum)
        self._sends_checksums = not has_checksum
        return is_written

    def get(self, name: str) -> bytes | None:
        with self._translated():
            try:
                return bytes(self._store.get(name).bytes())
            except FileNotFoundError as e:
                if not self._is_listed(name):
                    return None
                if "<Code>NoSuchKey</Code>" in str(e):
                    raise StillListed(f"{self._where} lists {name}, but cannot find it") from None
                raise

    def exists(self, name: str) -> bool:
        return self.is_visible(name) or self._is_listed(name)

    def _is_listed(self, name: str) -> bool:
        with self._translated():
            chunks = self._store.list(name.partition("/")[0], offset=name[:-1], chunk_size=_SIMILAR_NAMES_MAX)
            return any(one["path"] == name for one in next(iter(chunks), []))

    def is_visible(self, name: str) -> bool:
        with self._translated():
            try:
                self._store.head(name)
            except FileNotFoundError:
                return False
        return True

    def page(self, folder: str, after: str) -> tuple[list[Listed], bool]:
        with self._translated():
            found = next(iter(self._store.list(folder, offset=after or None, chunk_size=PAGE_NAMES)), [])
        page = [Listed(one["path"], one["size"], one["last_modified"].timestamp()) for one in found]
        return sorted(one for one in page if one.name > after), len(found) >= PAGE_NAMES

    def delete(self, names: Sequence[str]) -> None:
        with self._translated():
            try:
                self._store.delete(names)
            except FileNotFoundError:  # some providers report a missing object, and may have stopped there
                for name in names:
                    if self.exists(name):
                        self._store.delete(name)
