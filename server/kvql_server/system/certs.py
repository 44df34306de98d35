"""Make and renew certificates: ``ca.pem`` for clients, ``server.pem`` and ``server.key`` for the server.

A certificate authority signs the server's certificate. Its private key, ``ca.key``, can also sign a renewal or the
certificate of another server. Clients then need nothing new. Servers never read ``ca.key``.

A certificate can't outlive its CA. During the CA's last year, the first ``certs --renew`` adds a new CA, but still
signs with the old one, until it expires. If the old CA has already expired, the new one signs straight away. Clients
and gateways reread ``ca.pem`` whenever a connection attempt fails.
"""

from __future__ import annotations

import datetime
import fcntl
import ipaddress
import os
import re
import shlex
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import lru_cache
from pathlib import Path
from typing import Any, Final, NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from kvql_server.system import private_file

DAYS: Final = 365
AUTHORITY_DAYS: Final = 10 * 365
CA, CA_KEY, CERTIFICATE, KEY = "ca.pem", "ca.key", "server.pem", "server.key"
_INCOMPLETE: Final = ".incomplete"
"""An empty file that exists while ``make`` is writing. It distinguishes an interrupted run from a lost private key."""
_AUTHORITY: Final = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "KVQL server authority")])


_HOST: Final = re.compile(r"(\*\.)?([\w-]{1,63}\.)*[\w-]{1,63}\.?", re.ASCII)


class Renewal(NamedTuple):
    days: int | None
    """For how many days the server's new certificate is valid, or None if it has got none."""
    old_end: datetime.datetime | None = None
    """The end of the authority that was found, if that comes before a whole year is over."""
    has_new_authority: bool = False


class CertificateError(Exception):
    """Raised if a certificate file cannot be used. The message names the file and says what to do."""


class AuthorityError(CertificateError):
    """Raised if a lost private key can only be replaced together with the CA."""


def are_missing(folder: Path) -> bool:
    """Return whether the server still needs certificates. The private key is the last file that is written, so the
    certificates are complete if it exists."""
    return not (folder / KEY).exists()


def mark_as_used(folder: Path) -> None:
    """Record that a server has started with these certificates, which proves that they are complete."""
    with suppress(OSError):
        (folder / _INCOMPLETE).unlink()


def has_authority(folder: Path) -> bool:
    """Return whether the folder contains a CA certificate that clients may already trust."""
    # os.path.exists returns False for a folder that we can't read, whereas Path.exists raises an error
    return os.path.exists(folder / CA) and not os.path.exists(folder / _INCOMPLETE)


def has_lost_key(folder: Path) -> bool:
    """Return whether the server's private key is missing from a folder whose CA clients may still rely on."""
    if not are_missing(folder) or os.path.exists(folder / _INCOMPLETE) or not _is_ours(folder / CERTIFICATE):
        return False
    if not os.path.exists(folder / CA):
        return os.path.exists(folder / CA_KEY)  # any client has a copy of the certificate, but not of the key
    try:
        return any(one.not_valid_after_utc > _now() for one in _certificates(folder / CA, _read(folder / CA)))
    except CertificateError:
        return True  # clients may have an intact copy


def replace_lost_key(folder: Path, hosts: Sequence[str]) -> Renewal:
    """Create a private key for the server, and sign its certificate with the folder's existing CA.

    Without ``hosts``, the certificate covers ``localhost`` and the names in the old certificate. If the CA can't sign,
    raise AuthorityError and change nothing.
    """
    try:
        _load_authority(folder)
    except CertificateError as e:
        raise AuthorityError(f"{folder / KEY} is missing, and the existing CA cannot sign a new key: {e}") from None
    old_hosts = [] if hosts else [str(name.value) for name in _names_in(folder / CERTIFICATE)]
    return renew(folder, hosts or [*old_hosts, "localhost"])


def make(folder: Path, hosts: Sequence[str], *, force: bool = False, keep_authority: bool = False) -> bool:
    """Write a new authority, and a certificate that it has signed, into ``folder``. ``hosts`` are the names and
    addresses by which clients reach the server.

    Without ``force``, this changes nothing and returns False if the folder has a private key, or a certificate that was
    not made here. With ``keep_authority``, the same applies if it has a CA certificate.
    """
    ca_key, server_key = _new_key(), _new_key()
    ca = _authority(ca_key)
    server = _server(server_key.public_key(), ca_key, ca, _names(hosts))
    with _locked(folder):
        if not force and not (are_missing(folder) and _is_ours(folder / CERTIFICATE)):
            return False
        if keep_authority and has_authority(folder):
            return False
        (folder / _INCOMPLETE).touch()
        private_file.write(folder / CA_KEY, _private(ca_key))
        private_file.write(folder / CA, ca.public_bytes(Encoding.PEM), 0o644)
        private_file.write(folder / CERTIFICATE, server.public_bytes(Encoding.PEM), 0o644)
        private_file.write(folder / KEY, _private(server_key))
        (folder / _INCOMPLETE).unlink(missing_ok=True)
    return True


def renew(folder: Path, hosts: Sequence[str] = (), authority: Path | None = None) -> Renewal:
    """Sign a new certificate for the server in ``folder``, with the authority in this folder or another one. A running
    server uses it for new connections. The server keeps its private key, or gets one if it has none.

    ``hosts`` are the names by which clients reach the server; by default, those of the old certificate.

    If the folder's own authority ends within a year, or its private key is gone, add a new one to ``ca.pem``. It signs
    only the next time, because clients must get this file first, unless the old one has ended already.
    """
    source = authority or folder
    given = _names(hosts)
    with _locked(folder):
        if not (source / CA_KEY).exists() and authority is None:
            _add_authority(folder)
            return Renewal(None, has_new_authority=True)
        known = _read(source / CA)
        ca, ca_key = _load_authority(source)
        end = ca.not_valid_after_utc
        if end <= _now() and authority is not None:
            raise CertificateError(
                f"the CA certificate in {source} expired on {end:%Y-%m-%d}; "
                f"renew it first with: kvql-server certs --renew --out {source}"
            )
        names = given or _names_in(folder / CERTIFICATE)
        key = _new_key() if are_missing(folder) else _load_key(folder / KEY)
        private_file.write(folder / CA, known, 0o644)
        is_ending = end < _now() + datetime.timedelta(days=DAYS)
        if is_ending and authority is None:
            successor = _add_authority(folder)
            if end <= _now():
                ca, ca_key = successor
        server = _server(key.public_key(), ca_key, ca, names)
        private_file.write(folder / CERTIFICATE, server.public_bytes(Encoding.PEM), 0o644)
        if are_missing(folder):
            private_file.write(folder / KEY, _private(key))
    days = round((server.not_valid_after_utc - _now()) / datetime.timedelta(days=1))
    return Renewal(days, end if is_ending else None, is_ending and authority is None)


def _load_authority(folder: Path) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    """Return the certificate in ``ca.pem`` that belongs to ``ca.key``, together with that key."""
    key = _load_key(folder / CA_KEY)
    for certificate in _certificates(folder / CA, _read(folder / CA)):
        if certificate.public_key() == key.public_key():
            return certificate, key
    raise CertificateError(f"{folder / CA_KEY} does not match any CA certificate in {folder / CA}")


def _add_authority(folder: Path) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    """Make a new authority, and put it into ``ca.pem`` before those that have not ended."""
    key = _new_key()
    made = _authority(key)
    kept = [one for one in _certificates(folder / CA, _read(folder / CA)) if one.not_valid_after_utc > _now()]
    private_file.write(folder / CA, b"".join([one.public_bytes(Encoding.PEM) for one in (made, *kept)]), 0o644)
    private_file.write(folder / CA_KEY, _private(key))
    return made, key


def _now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC)


@contextmanager
def _locked(folder: Path) -> Iterator[None]:
    """Create the folder, and wait while another process makes certificates in it."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if private_file.is_foreign(folder.stat()):
        raise CertificateError(f"the folder {folder} belongs to another user; choose a different folder")
    opened = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(opened, fcntl.LOCK_EX)
        yield
    finally:
        os.close(opened)


def _new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def _private(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as e:
        raise CertificateError(f"cannot read {path}: {e.strerror}") from None


def _load_key(path: Path, content: bytes | None = None) -> Any:
    try:
        return load_pem_private_key(_read(path) if content is None else content, None)
    except (ValueError, TypeError):
        raise CertificateError(f"{path} is not an unencrypted private key in PEM format") from None


def _certificates(path: Path, content: bytes) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(content)
    except ValueError:
        raise CertificateError(f"{path} is not a certificate in PEM format") from None


def _names_in(path: Path) -> list[x509.GeneralName]:
    """Return the names in the server's certificate."""
    if not path.exists():
        return _names(("localhost",))
    leaf = _certificates(path, _read(path))[0]
    return list(leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value)


def _is_ours(certificate: Path) -> bool:
    """Return whether the file ``server.pem`` may be replaced: it does not exist, or this program has made it."""
    try:
        return x509.load_pem_x509_certificate(certificate.read_bytes()).issuer == _AUTHORITY
    except FileNotFoundError:
        return True
    except ValueError:
        return False


def _builder(days: int, issuer: x509.Certificate | None = None) -> x509.CertificateBuilder:
    now = _now()
    end = now + datetime.timedelta(days=days)
    return (
        x509.CertificateBuilder()
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(minutes=5))
        .not_valid_after(end if issuer is None else min(end, issuer.not_valid_after_utc))
    )


def _usage(*, sign_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not sign_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=sign_certificates,
        crl_sign=sign_certificates,
        encipher_only=False,
        decipher_only=False,
    )


def _authority(key: ec.EllipticCurvePrivateKey) -> x509.Certificate:
    return (
        _builder(AUTHORITY_DAYS)
        .subject_name(_AUTHORITY)
        .issuer_name(_AUTHORITY)
        .public_key(key.public_key())
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage(sign_certificates=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )


def _server(
    key: Any, ca_key: ec.EllipticCurvePrivateKey, ca: x509.Certificate, names: list[x509.GeneralName]
) -> x509.Certificate:
    """Sign a certificate for the public key of a server."""
    return (
        _builder(DAYS, ca)
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, str(names[0].value)[:64])]))
        .issuer_name(ca.subject)
        .public_key(key)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(sign_certificates=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(ca_key.public_key()), critical=False)
        .sign(ca_key, hashes.SHA256())
    )


def _names(hosts: Sequence[str]) -> list[x509.GeneralName]:
    """Convert host names and IP addresses to the form in which a certificate lists them. If ``localhost`` is among
    them, add the addresses 127.0.0.1 and ::1."""
    wanted = list(dict.fromkeys(hosts))
    if "localhost" in wanted:
        wanted += [address for address in ("127.0.0.1", "::1") if address not in wanted]
    return list(dict.fromkeys(map(_name, wanted)))


def _name(host: str) -> x509.GeneralName:
    with suppress(ValueError):
        is_bracketed = host.startswith("[") and host.endswith("]")
        return x509.IPAddress(ipaddress.ip_address(host[1:-1] if is_bracketed else host))
    with suppress(ValueError):
        name = host if host.isascii() else host.encode("idna").decode()
        if len(name) <= 253 and _HOST.fullmatch(name):
            return x509.DNSName(name)
    raise CertificateError(
        f"{host!r} is not a valid host name or IP address; pass --host once for each name, without kvql:// or a port"
    )


def name_for(folder: Path, host: str) -> str | None:
    """Return None if the server's certificate contains ``host``, and otherwise a name that it contains. A client on the
    same machine can check this name instead."""
    try:
        leaf = x509.load_pem_x509_certificate((folder / CERTIFICATE).read_bytes())
        names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (OSError, ValueError, x509.ExtensionNotFound):
        return None
    known = [str(name) for kind in (x509.DNSName, x509.IPAddress) for name in names.get_values_for_type(kind)]
    return known[0] if known and host not in known else None


@lru_cache(maxsize=1)
def host_names(certificate: bytes) -> list[str]:
    """Return the host names in a certificate that ``load`` has returned."""
    leaf = x509.load_pem_x509_certificate(certificate)
    found = [one.value for one in leaf.extensions if isinstance(one.value, x509.SubjectAlternativeName)]
    return [name for one in found for name in one.get_values_for_type(x509.DNSName)]


def last_valid(folder: Path, certificate: bytes) -> datetime.datetime:
    """Return when clients stop accepting a certificate: at its own end, or that of its authority if this is earlier."""
    chain = x509.load_pem_x509_certificates(certificate)
    ends = []
    with suppress(CertificateError):
        for one in _certificates(folder / CA, _read(folder / CA)):
            with suppress(ValueError, TypeError, InvalidSignature):
                chain[-1].verify_directly_issued_by(one)
                ends.append(one.not_valid_after_utc)
    own_end = min(one.not_valid_after_utc for one in chain)
    return min(own_end, max(ends, default=own_end))


def authorities(folder: Path) -> bytes | None:
    """Return the content of ``ca.pem``, or None if there is no such file. Raises CertificateError if it is unusable."""
    if not (folder / CA).exists():
        return None
    content = _read(folder / CA)
    _certificates(folder / CA, content)
    return content


def _advice_if_missing(folder: Path) -> str:
    """Explain how to replace a missing certificate or private key without locking out existing clients."""
    out = shlex.quote(str(folder))
    if not has_authority(folder):
        return f"create certificates with: kvql-server certs --host localhost --out {out}"
    # a renewal takes the host names from the old certificate, if there is one
    host = "" if (folder / CERTIFICATE).exists() else "--host localhost "
    return f"put the file back, or create a new one with: kvql-server certs --renew {host}--out {out}"


def load(folder: Path) -> tuple[bytes, bytes]:
    """Return the server's private key and certificate, as the bytes of their files.

    Raises CertificateError if they are missing, do not match or have expired, or if others can read the key.
    """
    key_path, certificate_path = folder / KEY, folder / CERTIFICATE
    try:
        key, certificate = key_path.read_bytes(), certificate_path.read_bytes()
        status = key_path.stat()
    except FileNotFoundError as e:
        raise CertificateError(f"{e.filename} is missing; {_advice_if_missing(folder)}") from None
    except OSError as e:
        raise CertificateError(f"cannot read {e.filename}: {e.strerror}") from None
    if private_file.is_foreign(status):
        raise CertificateError(
            f"{key_path} belongs to another user, who could use it to intercept connections; "
            "change its owner to the user that runs the server"
        )
    mode = stat.S_IMODE(status.st_mode)
    is_given_by_root = status.st_uid == 0 and not mode & 0o037  # PostgreSQL accepts such a key, too
    if not is_given_by_root and private_file.is_exposed(key_path, status):
        raise CertificateError(f"{key_path} is readable by other users (mode {mode:o}); run: chmod 600 {key_path}")
    private = _load_key(key_path, key)
    try:
        leaf = x509.load_pem_x509_certificate(certificate)
    except ValueError:
        raise CertificateError(f"{certificate_path} is not a certificate in PEM format") from None
    if leaf.public_key() != private.public_key():
        raise CertificateError(
            f"{key_path} does not match {certificate_path}; "
            f"create a matching certificate with: kvql-server certs --renew --out {folder}"
        )
    now = datetime.datetime.now(datetime.UTC)
    if not leaf.not_valid_before_utc <= now <= leaf.not_valid_after_utc:
        first, last = f"{leaf.not_valid_before_utc:%Y-%m-%d}", f"{leaf.not_valid_after_utc:%Y-%m-%d}"
        raise CertificateError(
            f"{certificate_path} is only valid from {first} to {last}; "
            f"renew it with: kvql-server certs --renew --out {folder}"
        )
    return key, certificate
