"""Check the URL, the key and the period of a continuous backup, for ``kvql-server backup``, ``restore`` and ``start``.

No message repeats a part of a URL that may be a secret.
"""

from __future__ import annotations

import os
import re
import sys
from contextlib import suppress
from dataclasses import dataclass, field
from importlib.util import find_spec
from typing import Final
from urllib.parse import parse_qsl, unquote, urlsplit

from kvql.support.packages import install_hint
from kvql_server.system.config import SettingsError, history_ms

FILE: Final = "file://"
S3: Final = "s3://"
KEY_BYTES_MIN: Final = 32
_KEY_BYTES_MAX: Final = 4096
_CREDENTIALS: Final = (
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
)
"""The variables with which Kubernetes and ECS give a role to a container."""
_USE_VARIABLES: Final = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"


@dataclass(frozen=True, slots=True)
class FolderAddress:
    path: str

    @property
    def name(self) -> str:
        if sys.platform == "win32":
            return FILE + "/" + self.path.replace(os.sep, "/")
        return FILE + self.path


@dataclass(frozen=True, slots=True)
class S3Address:
    bucket: str
    prefix: str
    endpoint: str
    """It is empty for Amazon."""
    region: str
    ca_bundle: str = ""
    """The path of a PEM file with CA certificates to trust in addition to those of the system, if there is one."""

    @property
    def name(self) -> str:
        """The URL without options."""
        return f"{S3}{self.bucket}/{self.prefix}".rstrip("/")


Address = FolderAddress | S3Address


@dataclass(frozen=True, slots=True)
class Options:
    address: Address
    key: bytes | None = field(default=None, repr=False)
    keep_s: float | None = None
    """How long replaced points stay. None stands for the period that the backup already has."""
    key_file: str | None = None
    """The file to watch for the loss of the key. It is None if the key came from a pipe, which can't be read twice."""

    def key_error(self) -> str:
        """Return why the key file could no longer be used to restore the backup, or an empty string."""
        try:
            if self.key_file is None or _key_in(self.key_file) == self.key:
                return ""
            cause = f"the key file {self.key_file} now contains a different key"
        except SettingsError:
            cause = f"the key file {self.key_file} is missing, unreadable or invalid"
        return f"{cause}; put the original key back, because the backup cannot be restored without it"


def is_url(text: str) -> bool:
    return text.lower().startswith((FILE, S3))


def for_reading(url: str, key_file: str | None) -> Options:
    """Raises SettingsError."""
    return Options(address_of(url), _key_in(key_file) if key_file is not None else None)


def for_writing(url: str, key_file: str | None, declines: bool, keep: str | None, prefix: str = "--") -> Options:
    """Raises SettingsError. ``prefix`` is the beginning of the command's options."""
    address = address_of(url)
    if key_file is not None and declines:
        raise SettingsError(f"{prefix}key-file and {prefix}no-encryption cannot be used together")
    if key_file is None and not declines and isinstance(address, S3Address):
        raise SettingsError(
            "a backup to S3 should be encrypted, because it contains all your data and the token signing keys; "
            f"pass {prefix}key-file FILE, or opt out with {prefix}no-encryption"
        )
    key = _key_in(key_file) if key_file is not None else None
    watched = key_file if key_file is not None and os.path.isfile(key_file) else None
    try:
        return Options(address, key, history_ms(keep) / 1000 if keep is not None else None, watched)
    except SettingsError:
        raise SettingsError(f"{prefix}keep must be a duration such as 30d, 1h or 0s, not {keep!r}") from None


def seconds_of(duration: str | None, option: str) -> float | None:
    """Raises SettingsError."""
    if duration is None:
        return None
    with suppress(SettingsError):
        if ms := history_ms(duration):
            return ms / 1000
    raise SettingsError(f"{option} must be a duration greater than 0, such as 30s or 5m, not {duration!r}")


def address_of(url: str) -> Address:
    if url.lower().startswith(FILE):
        path = re.sub("^localhost/", "/", url[len(FILE) :])
        if not path.startswith("/") or "\0" in unquote(path):
            raise SettingsError("a file URL must have an absolute path, as in file:///backups/kvql")
        if sys.platform == "win32":  # file:///D:/backups
            return FolderAddress(os.path.abspath(re.sub("^/(?=[A-Za-z]:|//)", "", unquote(path))))
        return FolderAddress(os.path.normpath("/" + unquote(path).lstrip("/")))
    if not url.lower().startswith(S3):
        raise SettingsError("a backup URL must begin with file:// or s3://")
    return _in_s3(url)


def _in_s3(url: str) -> S3Address:
    place, _, query = url[len(S3) :].partition("?")
    bucket, _, path = place.partition("/")
    if ":" in bucket or "@" in bucket:
        raise SettingsError(
            "an S3 URL must not contain credentials or a port; "
            f"{_USE_VARIABLES}, and use ?endpoint=URL for a custom endpoint"
        )
    parts = [part for part in unquote(path).split("/") if part]
    if not re.fullmatch(r"[\w.-]+", bucket, re.ASCII) or {".", ".."} & set(parts) or not "".join(parts).isprintable():
        raise SettingsError("invalid bucket or prefix in the S3 URL; use a URL such as s3://bucket/kvql")
    options = dict(parse_qsl(query, keep_blank_values=True))
    if options.keys() - {"endpoint", "region", "credentials"} or options.get("credentials", "instance") != "instance":
        raise SettingsError(
            "invalid option in the S3 URL; the valid options are endpoint=URL, region=NAME and credentials=instance"
        )
    endpoint = options.get("endpoint") or _variable("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
    if endpoint and not _is_endpoint(endpoint):
        raise SettingsError("the S3 endpoint must be a URL without credentials, such as https://s3.example.com")
    region = options.get("region") or _variable("AWS_REGION", "AWS_DEFAULT_REGION") or "us-east-1"
    if not re.fullmatch(r"[\w-]+", region, re.ASCII):
        raise SettingsError("invalid S3 region; use a name such as eu-west-1")
    if find_spec("obstore") is None:
        raise SettingsError(f"S3 backups require the obstore package; {install_hint('obstore')}")
    has_keys = _variable("AWS_ACCESS_KEY_ID") and _variable("AWS_SECRET_ACCESS_KEY")
    # without keys, obstore would ask the metadata service of a cloud, and report only that this does not answer
    if not (has_keys or _variable(*_CREDENTIALS) or "credentials" in options):
        raise SettingsError(f"no S3 credentials found; {_USE_VARIABLES}")
    return S3Address(bucket, "/".join(parts), endpoint.rstrip("/"), region, _ca_bundle())


def _ca_bundle() -> str:
    """Return the absolute path in ``AWS_CA_BUNDLE``, if it is set. Raises SettingsError if the file is unusable."""
    path = _variable("AWS_CA_BUNDLE")
    if not path:
        return ""
    import ssl  # it is slow to load

    path = os.path.abspath(os.path.expanduser(path))
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(path)
    except ssl.SSLError:
        raise SettingsError(f"the AWS_CA_BUNDLE file {path} does not contain certificates in PEM format") from None
    except OSError as e:
        raise SettingsError(f"cannot read the AWS_CA_BUNDLE file {path}: {e.strerror}") from None
    return path


def _variable(*names: str) -> str:
    return next((os.environ[name] for name in names if os.environ.get(name)), "")


def _is_endpoint(text: str) -> bool:
    if not re.fullmatch(r"https?://[\w.:\[\]-]+(/[\w./-]*)?", text, re.ASCII):
        return False
    try:
        parts = urlsplit(text)
        return bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False


def _key_in(path: str) -> bytes:
    try:
        with open(path, "rb") as file:
            content = file.read(_KEY_BYTES_MAX + 1)
    except OSError as e:
        raise SettingsError(f"cannot read the key file {path}: {e.strerror}") from None
    # an editor may add or remove a line feed; but random bytes may end with one by chance
    key = content.rstrip(b"\r\n")
    if not KEY_BYTES_MIN <= len(key if content.isascii() else content) <= _KEY_BYTES_MAX:
        raise SettingsError(
            f"the key file {path} must contain {KEY_BYTES_MIN} to {_KEY_BYTES_MAX} bytes; "
            "generate a key with: openssl rand -hex 32"
        )
    return key
