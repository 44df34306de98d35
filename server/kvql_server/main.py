"""The command line of ``kvql-server``: start and certs. Commands for users are in ``user_commands``, those for
store folders in ``tools.commands``."""

from __future__ import annotations

import gc
import logging
import os
import signal
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from kvql import __version__
from kvql.protocol import grpc_threads
from kvql.support import imports
from kvql_server.engines import python_gc_tuning
from kvql_server.frontends.gateway.command import gateway
from kvql_server.system import audit, budget, config, event_loop, hangup
from kvql_server.system.exits import StartError, fail
from kvql_server.system.reloading import Reloader
from kvql_server.tools.cli.health import health
from kvql_server.tools.cli.user_commands import keys, users
from kvql_server.tools.commands import backup, copy, reset_time, restore, status, verify

if TYPE_CHECKING:
    from kvql_server.system.certs import Renewal

SWITCH_S: Final = 0.0005
"""The time, in seconds, after which a computing thread must give Python's global lock to the event loop. Python's
default of 5 ms would delay short requests."""
_ON_WINDOWS: Final = ("backup", "copy", "reset-time", "restore", "status", "verify")
"""The commands that need only a folder."""
_CLIENTS: Final = ("health", "keys", "users")
"""The commands that connect to a running server."""


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__, message="kvql-server %(version)s", help="Show the version and exit.")
@click.pass_context
def main(context: click.Context) -> None:
    """Run a KVQL server, and manage its certificates, users and store."""
    if sys.platform == "win32" and context.invoked_subcommand not in _ON_WINDOWS:
        fail("the server requires Linux or macOS; on Windows, use WSL or open a folder directly with: kvql ./shop", 1)
    if context.invoked_subcommand in _CLIENTS:
        # these commands explain connection errors themselves; gRPC reads the variable when it is first imported
        os.environ.setdefault("GRPC_VERBOSITY", "NONE")


def _refuse_address(context: click.Context, option: click.Parameter, value: str | None) -> None:
    """Name ``--listen`` in answer to the options that other servers have for their address."""
    if value is not None:
        address = f"127.0.0.1:{value}" if value.isdigit() else "HOST:PORT"
        raise click.UsageError(f"there is no option for the host or the port alone; use --listen {address}", context)


@main.command()
@click.option("--port", "-p", "--host", "--bind", hidden=True, expose_value=False, callback=_refuse_address)
@click.option("--data", help="Folder that holds the store and users.json (default: ./data).")
@click.option(
    "--create/--no-create",
    "create_store",
    default=None,
    help="Whether to create a missing store (default: only if this server has never had one there).",
)
@click.option("--certs", help="Folder that holds server.pem and server.key (default: ./certs).")
@click.option(
    "--listen", help="HOST:PORT or unix:PATH to listen on (default: 127.0.0.1:7443). Port 0 picks a free port."
)
@click.option("--advertise", help="HOST:PORT that other servers in the cluster connect to (default: --listen).")
@click.option("--redis", help="Accept Redis clients on this HOST:PORT. Port 0 picks a free port.")
@click.option("--postgres", help="Accept PostgreSQL clients on this HOST:PORT. Port 0 picks a free port.")
@click.option("--http", help="Serve the HTTP API and web console on this HOST:PORT. Port 0 picks a free port.")
@click.option("--metrics", is_flag=True, default=None, help="Serve /metrics on the HTTP port.")
@click.option(
    "--slow-statement",
    "slow_statement_s",
    type=float,
    metavar="SECONDS",
    help="Log statements that take longer than this.",
)
@click.option(
    "--engine", help="hashtable (on disk, the default), memory (lost on exit), or an etcd:// or mongodb:// URL."
)
@click.option(
    "--sync",
    type=click.Choice(["always", "interval", "checkpoint"]),
    help="When to sync commits to disk (default: always).",
)
@click.option(
    "--checkpoint-interval",
    "checkpoint_interval_s",
    type=float,
    metavar="SECONDS",
    help="Time between checkpoints (default: 300).",
)
@click.option(
    "--history",
    metavar="DURATION",
    help="How long to keep old values (default: 7d for new on-disk stores, otherwise 1h).",
)
@click.option("--backup-to", metavar="URL", help="Back up continuously to file:///FOLDER or s3://BUCKET/PREFIX.")
@click.option("--backup-key-file", metavar="FILE", help="Encrypt the backup with the key in this file.")
@click.option("--backup-no-encryption", is_flag=True, default=None, help="Allow an unencrypted backup to S3.")
@click.option("--backup-keep", metavar="DURATION", help="How long to keep old restore points (default: 7d).")
@click.option("--backup-interval", metavar="DURATION", help="Time between restore points (default: 1s).")
@click.option("--plain-text", is_flag=True, default=None, help="Disable TLS (loopback addresses only).")
@click.option(
    "--isolation",
    type=click.Choice(["serializable", "postgres"]),
    help="Use postgres to make READ COMMITTED the default on the PostgreSQL port.",
)
@click.option("--reflection", is_flag=True, default=None, help="Enable gRPC server reflection.")
@click.option("--values", type=click.Choice(["any", "word"]), help="Use word to reject values that contain whitespace.")
@click.option(
    "--keys", type=click.Choice(["word", "text"]), help="Use text to allow dots and spaces in keys in new namespaces."
)
@click.option(
    "--max-value-bytes",
    type=budget.size_in,
    metavar="SIZE",
    help="Size limit for values and rows in new tables, up to 16MB (default: 1MB).",
)
@click.option("--log-format", type=click.Choice(["text", "json"]), help="Log format, with one event per line.")
@click.option(
    "--log-level",
    type=click.Choice(["debug", "info", "warning", "error"]),
    help="Minimum level to log (default: info, but without successful logins on a terminal).",
)
@click.option(
    "--config",
    "file",
    metavar="FILE",
    help="Read settings from a TOML file. Options and KVQL_SERVER_… variables override it. "
    "To list all the settings, run SHOW SETTINGS in kvql.",
)
@click.option(
    "--print-port",
    is_flag=True,
    help="Once the server is ready or on standby, print its port, followed by any Redis, HTTP and PostgreSQL ports.",
)
def start(file: str | None, print_port: bool, **flags: Any) -> None:
    """Start the server.

    It runs until you press Ctrl-C or send SIGTERM. SIGHUP reloads the settings and certificate, and reopens the log.
    """
    budget.share_one_heap()
    hangup.listen()
    # Until it serves, as while it stands by, a server has nothing to finish. But without a handler, the first process
    # of a container would ignore the signal.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    try:
        reloader = Reloader(flags, os.environ, file)
    except config.SettingsError as e:
        fail(str(e), 2)
    settings = reloader.settings
    reloader.follow(lambda: audit.start_logging(settings.log_format, settings.log_level))
    hangup.also(reloader.reload)
    os.environ.setdefault("GRPC_EXPERIMENTS", grpc_threads.experiments())
    with python_gc_tuning.without_collector():  # imports make many objects, and hardly any garbage
        from kvql_server.engines import opening
        from kvql_server.serving import running

        imports.fit_address_space()
        imports.load_all()  # an import by the first statement of its kind would block all requests
        gc.freeze()

    sys.setswitchinterval(SWITCH_S)
    # otherwise numpy starts a busy thread for each core, for nothing
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
    # the first write to each page of 2 MB would block all requests, in a virtual machine for up to 10 ms
    os.environ.setdefault("NUMPY_MADVISE_HUGEPAGE", "0")
    opening.import_columns_in_thread("kvql_server.sql.operators.columnar")
    try:
        code = event_loop.runner()(running.serve(reloader, print_port=print_port))
    except StartError as e:
        fail(str(e), e.code)
    except config.SettingsError as e:
        fail(str(e), 2)
    except Exception as e:
        logging.getLogger("kvql.server").exception("the server failed")
        fail(f"the server stopped because of an internal error ({type(e).__name__}); see the log above for details", 1)
    logging.shutdown()
    os._exit(code)  # end the process without waiting for gRPC's threads, which have nothing left to write


@main.command("certs")
@click.option(
    "--host",
    "hosts",
    multiple=True,
    help="Host name or address that clients connect to. Can be repeated (default: localhost).",
)
@click.option("--out", default="certs", show_default=True, help="Folder to write to.")
@click.option("--renew", is_flag=True, help="Renew the server's certificate. Clients can keep their ca.pem.")
@click.option("--authority", metavar="FOLDER", help="Sign with the CA in this folder, for example to add a server.")
@click.option("--force", is_flag=True, help="Replace all the files. Clients will need the new ca.pem.")
def make_certs(hosts: tuple[str, ...], out: str, renew: bool, authority: str | None, force: bool) -> None:
    """Create or renew TLS certificates.

    Clients need ca.pem, and the server needs server.pem and server.key. The CA's private key, ca.key, is only used to
    sign certificates, so keep it on another machine.
    """
    from kvql_server.system import certs

    # make the path absolute, so that users can copy the printed paths into a command in any folder
    folder = Path(out).absolute()
    try:
        if renew or authority is not None:
            source = None if authority is None else Path(authority).absolute()
            _print_renewal(folder, certs.renew(folder, hosts, source), source)
            return
        has_lost_key = not force and certs.has_lost_key(folder)
        # with no private key at all, the folder may be a checkout that ignores *.key, and needs a new set
        if has_lost_key and (folder / certs.CA_KEY).exists():
            renewal = certs.replace_lost_key(folder, hosts)
            click.echo(f"{folder / certs.KEY} was missing, so a new key was created")
            _print_renewal(folder, renewal, None)
            return
        made = certs.make(folder, hosts or ("localhost",), force=force)
        if has_lost_key:
            message = f"the CA was replaced, because {certs.CA_KEY} and {certs.KEY} were both missing"
            click.echo(f"WARNING: {message}; give the new {certs.CA} to all clients", err=True)
    except certs.AuthorityError as e:
        hint = (
            f"if you have a copy of {certs.CA} and {certs.CA_KEY} in another folder, pass that folder to --authority; "
            f"otherwise use --force to replace the CA, and give the new {certs.CA} to all clients"
        )
        fail(str(e), 1, hint=hint)
    except (certs.CertificateError, OSError) as e:
        fail(str(e), 1)
    if not made:
        hint = "use --renew to renew the server certificate, or --force to replace the CA too"
        fail(f'"{folder}" already contains certificates', 1, hint=hint)
    click.echo(
        f"created {folder / certs.CA}, {folder / certs.CERTIFICATE} and {folder / certs.KEY}; "
        f"clients only need {certs.CA}"
    )


def _print_renewal(folder: Path, done: Renewal, authority: Path | None) -> None:
    from kvql_server.system import certs

    made = f"created {folder / certs.CERTIFICATE}, valid for {done.days} days"
    if done.days is not None and done.old_end is None:
        click.echo(f"{made}; clients can keep their current {certs.CA}")
    elif done.old_end is not None and not done.has_new_authority:
        click.echo(
            f"{made}, until the CA certificate expires; renew the CA with: kvql-server certs --renew --out {authority}"
        )
    elif done.old_end is not None and done.old_end.timestamp() < time.time():
        click.echo(
            f"{made}, with a new CA because the old one expired on {done.old_end:%Y-%m-%d}.\n"
            f"Give {folder / certs.CA} to all clients: they cannot connect without it."
        )
    elif done.old_end is not None:
        click.echo(
            f"{made}, because the CA certificate expires on {done.old_end:%Y-%m-%d}. A new CA has been added to "
            f"{folder / certs.CA}.\nGive {certs.CA} to all clients. Then run this command again to get a certificate "
            "that is valid for a full year."
        )
    else:
        click.echo(
            f"{folder / certs.CA_KEY} was missing, so a new CA was created and added to {folder / certs.CA}.\n"
            f"Give {certs.CA} to all clients. Then run this command again to replace the server's certificate."
        )


for tool in (gateway, users, keys, verify, backup, restore, copy, status, health, reset_time):
    main.add_command(tool)


if __name__ == "__main__":
    main()
