"""Keep the objects of a backup in S3, through obstore."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import timedelta
from typing import Any, Final

from obstore.exceptions import AlreadyExistsError, BaseError, PermissionDeniedError, UnauthenticatedError
from obstore.store import S3Store

from kvql_server.system.backup_options import S3Address
from kvql_server.tools.continuous import objects
from kvql_server.tools.continuous.errors import Away, Denied, NoPlace
from kvql_server.tools.continuous.objects import Listed

PAGE_NAMES = 1000
_SECRETS: Final = ("AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_ACCESS_KEY_ID")
_CAUSE_LENGTH_MAX: Final = 200
_LASTING: Final = re.compile(r"30\d|40[013-7]|501")
"""The statuses of HTTP that a repetition does not change."""


class InS3:
    """Implements ``Objects``."""

    def __init__(self, address: S3Address) -> None:
        self._name = address.name
        self._where = address.name + (f" at {address.endpoint}" if address.endpoint else "")
        endpoint: dict[str, Any] = {"endpoint": address.endpoint} if address.endpoint else {}
        limit = timedelta(seconds=objects.LIMIT_S)
        with self._translated():
            self._store = S3Store(
                address.bucket,
                prefix=address.prefix or None,
                region=address.region,
                client_options={"allow_http": address.endpoint.startswith("http:"), "timeout": limit},
                # obstore would try for minutes, and report our own object as that of another writer
                retry_config={"max_retries": 0},
                **endpoint,
            )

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
            return NoPlace(f"cannot use {self._where}: the bucket does not exist")
        if status is None and "TimedOut" in text:
            return Away(f"{self._where} has not answered for {objects.LIMIT_S:g} seconds")
        if status is None:
            causes = re.findall(r'message: "([^"]+)"|(InvalidCertificate|IncompleteMessage)', text)
            cause = "".join(causes[-1]) if causes else re.sub(r" in [\d.]+\w?s\b", "", text.partition("\n")[0])
            return Away(f"cannot reach {self._where}: {cause[:_CAUSE_LENGTH_MAX]}")
        answer = status[0].removeprefix("status code: ") + (f" ({code[1]})" if code else "")
        if isinstance(error, PermissionDeniedError | UnauthenticatedError) or status[1] in ("401", "403"):
            return Denied(f"access to {self._where} is denied: {answer}; check the credentials and their rights")
        is_lasting = _LASTING.fullmatch(status[1]) and "RequestTimeout" not in answer
        return (Denied if is_lasting else Away)(f"cannot use {self._where}: it answers {answer}")

    def prepare(self, device: int | None) -> None:
        """Do nothing: a prefix needs no preparation."""

    def put(self, name: str, data: bytes) -> None:
        with self._translated():
            self._store.put(name, data, use_multipart=False)

    def create(self, name: str, data: bytes) -> bool:
        with self._translated():
            try:
                self._store.put(name, data, mode="create")
            except AlreadyExistsError:
                return False
        return True

    def get(self, name: str) -> bytes | None:
        with self._translated():
            try:
                return bytes(self._store.get(name).bytes())
            except FileNotFoundError:
                return None

    def exists(self, name: str) -> bool:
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
