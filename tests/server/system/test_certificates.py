"""Certificates that are renewed: by the command line, and by a running server."""

from __future__ import annotations

import datetime
import ssl
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from cryptography import x509
from kvql_server.main import main
from kvql_server.system import certs

import kvql
from tests.servers import PASSWORD, Server, wait_until


def run(*arguments: object) -> Result:
    return CliRunner().invoke(main, ["certs", *map(str, arguments)])


def leaf(folder: Path) -> x509.Certificate:
    return x509.load_pem_x509_certificate((folder / certs.CERTIFICATE).read_bytes())


def names(folder: Path) -> list[str]:
    return (
        leaf(folder)
        .extensions.get_extension_for_class(x509.SubjectAlternativeName)
        .value.get_values_for_type(x509.DNSName)
    )


def verifies(folder: Path, authority: Path) -> bool:
    """Whether a client with this ``ca.pem`` accepts the server's certificate."""
    roots = x509.load_pem_x509_certificates(authority.read_bytes())
    store = x509.verification.Store(roots)
    verifier = x509.verification.PolicyBuilder().store(store).build_server_verifier(x509.DNSName(names(folder)[0]))
    try:
        verifier.verify(leaf(folder), [])
    except x509.verification.VerificationError:
        return False
    return True


def test_a_renewal_needs_nothing_new_at_the_clients(tmp_path: Path) -> None:
    assert run("--host", "db.example.com", "--out", tmp_path).exit_code == 0
    authority, old = (tmp_path / certs.CA).read_bytes(), leaf(tmp_path)
    assert (tmp_path / certs.CA_KEY).stat().st_mode & 0o777 == 0o600
    done = run("--renew", "--out", tmp_path)
    assert done.exit_code == 0 and "clients can keep their current ca.pem" in done.output
    assert (tmp_path / certs.CA).read_bytes() == authority
    assert leaf(tmp_path) != old and names(tmp_path) == ["db.example.com"]
    assert verifies(tmp_path, tmp_path / certs.CA)
    certs.load(tmp_path)


@pytest.mark.parametrize("host", ["db:7443", "a,b", "kvql://db", "", " ", "a..b", "[db]", "a b", "db\n", "x" * 64])
def test_a_wrong_host_is_refused(tmp_path: Path, host: str) -> None:
    for renew in ((), ("--renew",)):
        done = run("--host", host, "--out", tmp_path / "certs", *renew)
        assert done.exit_code == 1 and "not a valid host name or IP address" in done.output
    assert not list(tmp_path.iterdir())


def test_unusual_hosts_are_accepted(tmp_path: Path) -> None:
    certs.make(tmp_path, ["*.example.com", "my_db", "bücher.example", "[::1]"])
    assert names(tmp_path) == ["*.example.com", "my_db", "xn--bcher-kva.example"]
    assert certs.name_for(tmp_path, "::1") is None


def with_old_authority(folder: Path, days_left: int) -> bytes:
    """Make certificates whose authority ends after so many days, and return the clients' ``ca.pem``."""
    then = certs._now() - datetime.timedelta(days=certs.AUTHORITY_DAYS - days_left)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(certs, "_now", lambda: then)
        certs.make(folder, ["localhost"])
    return (folder / certs.CA).read_bytes()


def test_an_ending_authority_is_replaced_in_two_steps(tmp_path: Path) -> None:
    (old := tmp_path / "old.pem").write_bytes(with_old_authority(tmp_path, 30))
    further = run("--out", tmp_path / "b", "--authority", tmp_path)
    assert "valid for 30 days, until the CA certificate expires" in further.output
    assert "valid for 30 days" in run("--renew", "--out", tmp_path).output
    assert verifies(tmp_path, old) and verifies(tmp_path, tmp_path / certs.CA)
    assert "valid for 365 days" in run("--renew", "--out", tmp_path).output
    assert verifies(tmp_path, tmp_path / certs.CA) and verifies(tmp_path / "b", tmp_path / certs.CA)


def test_an_ended_authority_is_replaced_at_once(tmp_path: Path) -> None:
    old = with_old_authority(tmp_path, -1)
    assert run("--out", tmp_path / "b", "--authority", tmp_path).exit_code == 1
    assert "cannot connect without it" in run("--renew", "--out", tmp_path).output
    assert verifies(tmp_path, tmp_path / certs.CA) and old not in (tmp_path / certs.CA).read_bytes()


@pytest.mark.parametrize(
    ("lost", "options", "expected"),
    [
        (["server.key"], [], ["db.example.com", "localhost"]),
        (["server.key"], ["--host", "db.local"], ["db.local"]),
        (["server.key", "server.pem"], [], ["localhost"]),
    ],
)
def test_a_lost_key_is_replaced_without_a_new_authority(
    lost: list[str], options: list[str], expected: list[str], tmp_path: Path
) -> None:
    certs.make(tmp_path, ["db.example.com", "192.0.2.1"])
    authority = {name: (tmp_path / name).read_bytes() for name in (certs.CA, certs.CA_KEY)}
    for name in lost:
        (tmp_path / name).unlink()
    result = run("--out", tmp_path, *options)
    assert result.exit_code == 0
    assert {name: (tmp_path / name).read_bytes() for name in authority} == authority
    assert "server.key was missing" in result.output
    assert "clients can keep their current ca.pem" in result.output
    assert names(tmp_path) == expected
    assert verifies(tmp_path, tmp_path / certs.CA)
    certs.load(tmp_path)


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [
        ("ca.key", "damaged", "ca.key is not an unencrypted private key"),
        ("ca.pem", "damaged", "ca.pem is not a certificate"),
    ],
)
def test_an_authority_that_cannot_sign_is_only_replaced_with_force(
    name: str, content: str, cause: str, tmp_path: Path
) -> None:
    certs.make(tmp_path, ["localhost"])
    (tmp_path / certs.KEY).unlink()
    (tmp_path / name).write_text(content)
    before = {path.name: path.read_bytes() for path in tmp_path.iterdir()}
    result = run("--out", tmp_path)
    assert result.exit_code == 1
    assert "server.key is missing" in result.output
    assert cause in result.output
    assert "--force" in result.output
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == before
    assert run("--out", tmp_path, "--force").exit_code == 0
    assert verifies(tmp_path, tmp_path / certs.CA)


def test_the_key_of_an_authority_without_a_certificate_is_kept(tmp_path: Path) -> None:
    certs.make(tmp_path, ["localhost"])
    key = (tmp_path / certs.CA_KEY).read_bytes()
    (tmp_path / certs.KEY).unlink()
    (tmp_path / certs.CA).unlink()
    result = run("--out", tmp_path)
    assert result.exit_code == 1
    assert "ca.pem: No such file" in result.output
    assert (tmp_path / certs.CA_KEY).read_bytes() == key


def test_a_folder_without_any_private_key_gets_a_new_authority_and_a_warning(tmp_path: Path) -> None:
    certs.make(tmp_path, ["localhost"])
    for key in tmp_path.glob("*.key"):
        key.unlink()
    result = run("--out", tmp_path)
    assert result.exit_code == 0
    assert "the CA was replaced" in result.output
    assert verifies(tmp_path, tmp_path / certs.CA)


@pytest.mark.parametrize("situation", ["expired", "interrupted"])
def test_an_authority_that_no_client_can_use_is_replaced_without_force(situation: str, tmp_path: Path) -> None:
    old = with_old_authority(tmp_path, -1 if situation == "expired" else 1000)
    if situation == "interrupted":
        (tmp_path / certs._INCOMPLETE).touch()
    (tmp_path / certs.KEY).unlink()
    (tmp_path / certs.CA_KEY).unlink()
    assert "clients only need ca.pem" in run("--out", tmp_path).output
    assert (tmp_path / certs.CA).read_bytes() != old
    assert verifies(tmp_path, tmp_path / certs.CA)


def test_a_certificate_counts_only_until_its_authority_ends(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with_old_authority(tmp_path, 30)
    builder = certs._builder
    monkeypatch.setattr(certs, "_builder", lambda days, _=None: builder(days))  # as release 0.4.0 signs
    certs.renew(tmp_path)
    assert (leaf(tmp_path).not_valid_after_utc - certs._now()).days == 364
    assert (certs.last_valid(tmp_path, certs.load(tmp_path)[1]) - certs._now()).days == 29


def test_a_further_server_has_the_same_authority(tmp_path: Path) -> None:
    run("--host", "a.example.com", "--out", tmp_path / "a")
    done = run("--host", "b.example.com", "--out", tmp_path / "b", "--authority", tmp_path / "a")
    assert done.exit_code == 0
    assert verifies(tmp_path / "b", tmp_path / "a" / certs.CA)
    assert not (tmp_path / "b" / certs.CA_KEY).exists()
    certs.load(tmp_path / "b")


def test_a_lost_authority_is_replaced_in_two_steps(tmp_path: Path) -> None:
    run("--host", "db.example.com", "--out", tmp_path)
    (tmp_path / certs.CA_KEY).unlink()
    old = leaf(tmp_path)
    done = run("--renew", "--out", tmp_path)
    assert done.exit_code == 0 and "all clients" in done.output
    # a client with the new ca.pem accepts the old certificate, and later the new one
    assert leaf(tmp_path) == old and verifies(tmp_path, tmp_path / certs.CA)
    assert "clients can keep their current ca.pem" in run("--renew", "--out", tmp_path).output
    assert leaf(tmp_path) != old and verifies(tmp_path, tmp_path / certs.CA)


@pytest.mark.parametrize(("name", "said"), [
    (certs.CA_KEY, "not an unencrypted private key"), (certs.CA, "is not a certificate"),
    ("other", "does not match any CA"),
])  # fmt: skip
def test_what_cannot_be_renewed(name: str, said: str, tmp_path: Path) -> None:
    run("--out", tmp_path)
    if name == "other":
        certs.make(tmp_path / name, ["localhost"])
        (tmp_path / name / certs.CA_KEY).rename(tmp_path / certs.CA_KEY)
    else:
        (tmp_path / name).write_text("nothing useful")
    before = (tmp_path / certs.CERTIFICATE).read_bytes()
    done = run("--renew", "--out", tmp_path)
    assert done.exit_code == 1 and said in done.output
    assert (tmp_path / certs.CERTIFICATE).read_bytes() == before


@pytest.mark.long
def test_a_running_server_takes_a_new_certificate(tmp_path: Path) -> None:
    server = Server(tmp_path, arguments=("--redis", "localhost:0")).start()

    def serial(port: int) -> int:
        return x509.load_pem_x509_certificate(ssl.get_server_certificate(("localhost", port)).encode()).serial_number

    ports = [server.port, server.redis_port]
    folder, connected = tmp_path / "certs", server.connect("shop")
    (folder / certs.CERTIFICATE).write_text("broken")
    wait_until(lambda: serial(ports[0]) and "keeping the old one" in server.logs[-1].read_text())
    certs.make(tmp_path / "again", ["localhost"])  # another authority
    assert run("--renew", "--host", "localhost", "--out", folder).exit_code == 0
    for port in ports:
        wait_until(lambda port=port: serial(port) == leaf(folder).serial_number)
    connected.execute("PUT k 1")  # a connection that was open before goes on
    with kvql.connect(f"{server.url}/shop", password=PASSWORD, ca=str(server.ca), autocommit=True) as new:
        assert new.execute("GET k").fetchone() == ("k", 1)
    connected.close()
    assert server.stop() == 0


@pytest.mark.long
@pytest.mark.parametrize("variable", ["SSL_CERT_FILE", "SSL_CERT_DIR"])
def test_an_authority_in_the_store_of_the_system(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    monkeypatch.delenv("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", raising=False)
    server = Server(tmp_path, engine="memory").start()
    try:
        # OpenSSL finds a file in a folder by the hash of its subject: openssl x509 -subject_hash
        (tmp_path / "store").mkdir()
        (tmp_path / "store" / "c1d33faf.0").write_bytes(server.ca.read_bytes())
        monkeypatch.setenv(variable, str(server.ca if variable == "SSL_CERT_FILE" else tmp_path / "store"))
        with kvql.connect(server.url, password=PASSWORD) as connection:
            assert connection.execute("SELECT 1").fetchone() == (1,)
        certs.make(tmp_path / "other", ["localhost"])
        with pytest.raises(kvql.OperationalError, match="not signed by"):  # with a CA file, only that one counts
            kvql.connect(server.url, password=PASSWORD, ca=str(tmp_path / "other" / certs.CA))
        monkeypatch.setenv("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", str(tmp_path / "other" / certs.CA))
        with pytest.raises(kvql.OperationalError, match="not signed by"):
            kvql.connect(server.url, password=PASSWORD)
    finally:
        server.stop()


@pytest.mark.long
def test_a_client_reads_its_ca_file_again(tmp_path: Path) -> None:
    server = Server(tmp_path, keeps_port=True).start()
    with server.connect("shop") as connection:
        connection.execute("PUT k 1")
        server.stop()
        certs.make(server.ca.parent, ["localhost"], force=True)
        server.start()
        assert connection.execute("GET k").fetchone() == ("k", 1)
    server.stop()
