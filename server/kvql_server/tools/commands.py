"""Define the commands ``kvql-server verify``, ``backup``, ``restore``, ``copy``, ``status`` and ``reset-time``: their
options, output and exit codes.

The modules that do the work are imported inside the functions. So ``kvql-server start``, which imports this module too,
does not load them.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import re
import shlex
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from datetime import datetime, timedelta
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

import click
import msgspec

from kvql.errors import Error
from kvql.language.names import counted
from kvql.values import from_micros, timestamp_text
from kvql_server.engines import base
from kvql_server.system import backup_options
from kvql_server.system.config import SettingsError
from kvql_server.system.exits import DAMAGED, FAILED, FOLDER, LOCKED, TORN, USAGE, fail, load_settings
from kvql_server.system.settings import MONGODB
from kvql_server.tools.verify.findings import Effect

if TYPE_CHECKING:
    from kvql_server.engines.disk.files import Reader
    from kvql_server.tools.continuous_backup.restoring import Restoration
    from kvql_server.tools.places import Place
    from kvql_server.tools.store_copy.backup import Backup
    from kvql_server.tools.store_repair.repair_plan import Plan
    from kvql_server.tools.verify.check_store import Examination

_DAMAGE_LINES: Final = 20
"""The maximum number of damaged places that ``kvql-server verify`` prints for one file. A failing disk causes
thousands."""
_ROW_LINES: Final = 1_000
"""The maximum number of rows of one table that it prints because they break a constraint."""
_SILENT_S: Final = 15
"""After this number of seconds without a report, a gateway is probably stopped."""
_AHEAD_S: Final = 5
"""``kvql-server status`` warns if the newest time in the store is later than the system's clock by more than this
number of seconds."""


@contextlib.contextmanager
def _reported(target: str) -> Iterator[Place]:
    """Return a context manager with the place of a store: a folder, or the URL of a store in etcd. If it cannot be
    used, print the error and end the program with an exit code."""
    from kvql_server.tools import places

    _refuse_backup_url(target)
    if target.startswith(MONGODB):
        fail(
            "this command is not supported on MongoDB; "
            "back up the store to a folder, and run the command on the backup",
            USAGE,
        )
    with _exit_codes(target), places.opened(target) as place:
        yield place


def _refuse_backup_url(target: str) -> None:
    if backup_options.is_url(target):
        fail("a backup URL cannot be used here; use kvql-server restore to restore the backup to a folder first", USAGE)


@contextlib.contextmanager
def _exit_codes(target: str) -> Iterator[None]:
    from kvql_server.tools.continuous_backup.errors import Away
    from kvql_server.tools.store_copy.destinations import NoBackup
    from kvql_server.tools.verify.check_store import NoStore

    try:
        yield
    except (base.BadAddress, SettingsError) as e:
        fail(str(e), USAGE)
    except Away as e:
        fail(str(e), FOLDER)
    except NoBackup as e:
        fail(str(e), DAMAGED if e.damaged else FAILED)
    except base.Locked as e:
        fail(str(e), LOCKED)
    except (NoStore, base.Unusable, base.Unreachable) as e:
        if isinstance(e, NoStore) and os.path.isdir(os.path.join(target, "points")):
            url = backup_options.FolderAddress(os.path.abspath(target)).name
            fail(f"{target} contains a continuous backup, not a store; verify or restore it as {url}", FOLDER)
        fail(str(e), FOLDER)
    except base.EngineError as e:
        fail(str(e), DAMAGED)
    except OSError as e:
        fail(f"cannot use {e.filename or target.partition('?')[0]}: {e.strerror or e}", FOLDER)


# ── verify ────────────────────────────────────────────────────────────────────────────────────────────────────────


@click.command()
@click.argument("target", metavar="DIR|URL")
@click.option("--repair", is_flag=True, help="Repair the store after confirmation, keeping the original files.")
@click.option("--discard-damaged", is_flag=True, help="With --repair, discard the pairs that can't be recovered.")
@click.option("--hash", "hashed", is_flag=True, help="Print a hash of all the pairs, for comparing stores.")
@click.option("--yes", is_flag=True, help="Repair without asking for confirmation.")
@click.option("--key-file", metavar="FILE", help="Key file for an encrypted backup.")
@click.option("--as-of", metavar="TIME|REVISION", help="Check an earlier restore point of a continuous backup.")
@click.option("--store", metavar="ID", help="Choose a store, if several have written to the backup.")
@click.option("--max-age", metavar="DURATION", help="Fail if the backup's last heartbeat is older than this.")
def verify(target: str, repair: bool, discard_damaged: bool, hashed: bool, yes: bool, **flags: str | None) -> None:
    """Check a store or a backup for corruption. Nothing is changed unless you pass --repair.

    To check an on-disk store, stop its server first. A store can remain in use if it is open in embedded mode, or if it
    is in etcd (etcd://HOST:PORT/PREFIX). A backup at file://… or s3://… is restored to a temporary folder and checked
    there.
    """
    from kvql_server.engines.disk.program_lock import ProgramLock
    from kvql_server.tools.verify.check_store import examine

    if discard_damaged and not repair:
        fail("--discard-damaged requires --repair", USAGE)
    if backup_options.is_url(target):
        if repair:
            fail("a continuous backup cannot be repaired; restore an earlier state with --as-of", USAGE)
        _verify_backup(target, hashed=hashed, **flags)
        return
    _need_url(flags)
    with _reported(target) as place:
        lock = place.lock(to_change=repair)
        try:
            is_written = lock is None and place.in_use
            done = examine(place.reader, place.folder)
            if is_written:
                done.leave_out_unfinished()
            has_broken_collections = _report(place.reader, done)
            if repair:
                done = _repair(place, done, yes=yes, discards=discard_damaged)
            elif _code(done) == DAMAGED:
                click.echo(f"HINT: {_next_step(done)}", err=True)
            if hashed:
                _print_hash(place.reader, done)
            has_changed = isinstance(lock, ProgramLock) and lock.has_changed()
        finally:
            if lock is not None:
                lock.release()
        if has_changed:
            fail(
                f"another process opened the store in {place.folder} during verification; "
                "stop it, and run verify again",
                LOCKED,
            )
    raise SystemExit(DAMAGED if has_broken_collections else _code(done))


def _code(done: Examination) -> int:
    match done.effect:
        case None:
            return 0
        case Effect.CUT:
            return TORN
        case _:
            return DAMAGED


def _report(reader: Reader, done: Examination, *, all_foreign_keys: bool = False) -> bool:
    """Print the findings, and return whether the head and the members of a collection disagree."""
    lines = done.lines()
    names = max((len(line.file) for line in lines), default=0)
    sizes = max((len(f"{line.size:,}") for line in lines), default=0)
    for line in lines:
        click.echo(f"{line.file:<{names}}  {line.size:>{sizes},} bytes  {line.what}")
    shown: dict[str, int] = {}
    for finding in done.findings:
        shown[finding.file] = shown.get(finding.file, 0) + 1
        if shown[finding.file] <= _DAMAGE_LINES:
            click.echo(f"DAMAGE {finding}")
    for file, number in shown.items():
        if number > _DAMAGE_LINES:
            click.echo(f"DAMAGE {file}: {number - _DAMAGE_LINES:,} more problems not shown")
    for name in done.leftovers:
        click.echo(f"left over: {name} is no longer needed, and will be removed at the next startup")
    has_broken_collections, has_warnings = _report_rows(reader, done, all_foreign_keys=all_foreign_keys)
    click.echo(
        "inconsistent: the files are readable, but some collections do not match their metadata"
        if has_broken_collections
        else _verdict(done, has_warnings=has_warnings)
    )
    return has_broken_collections


def _report_rows(reader: Reader, done: Examination, *, all_foreign_keys: bool) -> tuple[bool, bool]:
    """Print the problems in the data. Return whether there are any in collections, and any in views or rows."""
    from kvql_server.tools.stored_pairs import Loaded

    if done.effect not in (None, Effect.CUT) or done.manifest is None:
        return False, False
    with closing(Loaded(reader, done.folder, done.manifest)) as loaded:
        views = list(loaded.doubtful_views())
        for finding in views:
            click.echo(f"VIEW {finding}")
        collections = list(islice(loaded.broken_collections(), _ROW_LINES))
        for collection in collections:
            click.echo(f"COLLECTION {collection}")
        counts: Counter[str] = Counter()
        for row in loaded.broken_rows(all_foreign_keys=all_foreign_keys):
            counts[row.table] += 1
            if counts[row.table] <= _ROW_LINES:
                click.echo(f"CONSTRAINT {row}")
    for table, count in counts.items():
        if count > _ROW_LINES:
            click.echo(f"CONSTRAINT {table}: {count - _ROW_LINES:,} more")
    if counts:
        click.echo(f"found {counted(counts.total(), 'constraint violation')}; correct or delete these rows")
    return bool(collections), bool(views or counts)


def _verdict(done: Examination, *, has_warnings: bool) -> str:
    match done.effect:
        case None if has_warnings:
            return f"no other problems found (checked up to revision {done.revision})"
        case None:
            return f"no problems found (checked up to revision {done.revision})"
        case Effect.CUT:
            return (
                "torn: a crash left an incomplete write at the end of the log; "
                f"the next startup will remove it and continue after revision {done.revision}"
            )
        case Effect.REFUSED:
            is_intact = done.log is not None and done.only_the_log
            whole = f" (the data is intact up to revision {done.revision})" if is_intact else ""
            return f"damaged: the server will not start with this store{whole}"
        case Effect.READ:
            return "damaged: statements that read the damaged data will fail, and the server may not start"
        case Effect.UNSEEN:
            return "damaged: the server will not detect this damage at startup, and may return incorrect data"


def _next_step(done: Examination) -> str:
    if any(finding.is_newer for finding in done.findings):
        return "verify the store with a newer release of KVQL"
    if done.effect is Effect.UNSEEN:
        return "this suggests faulty RAM or a bug in KVQL; restore a backup, and please report it with this output"
    return "restore a backup, or add --repair to see what can be recovered (you will be asked before anything changes)"


def _print_hash(reader: Reader, done: Examination) -> None:
    from kvql_server.tools.stored_pairs import contents

    if done.effect not in (None, Effect.CUT) or done.manifest is None:
        click.echo("cannot compute a hash because the store is damaged")
        return
    found = contents(reader, done.folder, done.manifest)
    click.echo(f"sha256:{found.hash} revision {done.revision} pairs {found.pairs}")


# ── repair ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _repair(place: Place, done: Examination, *, yes: bool, discards: bool) -> Examination:
    from kvql_server.tools.store_repair import repair_plan
    from kvql_server.tools.verify.check_store import examine

    try:
        plan = repair_plan.plan(place.reader, done, discards=discards)
    except repair_plan.Unrepairable as e:
        fail(str(e), DAMAGED)
    if plan.is_empty:
        click.echo("there is nothing to repair")
        return done
    for name in (*plan.copied, *plan.aside):
        if os.path.islink(os.path.join(plan.folder, name)):
            fail(
                f"cannot repair {os.path.join(plan.folder, name)} because it is a symbolic link; "
                "replace the link with the actual file",
                1,
            )
    _show(plan)
    if not yes and not _agreed("--repair", "repair the store?"):
        click.echo("nothing was changed")
        return done
    try:
        copies = repair_plan.carry_out(place.files, plan)
    except OSError as e:
        fail(
            f"the repair failed ({e.strerror or e}); the original files are kept with the suffix .before-repair", FAILED
        )
    except Error as e:  # from the temporary file of an index build
        fail(f"the repair failed ({e.message}); the original files are kept with the suffix .before-repair", FAILED)
    click.echo(f"repaired; the original files are kept as {', '.join(copies)}" if copies else "repaired")
    done = examine(place.reader, done.folder)
    _report(place.reader, done, all_foreign_keys=plan.discard is not None)
    return done


def _show(plan: Plan) -> None:
    click.echo("the repair will make these changes:")
    for sentence in plan.said:
        click.echo(f"- {sentence}")
    click.echo("a copy of each changed or removed file will be kept, with the suffix .before-repair")


def _agreed(command: str, question: str) -> bool:
    if not sys.stdin.isatty():
        fail(f"{command} requires confirmation, but standard input is not a terminal; use --yes", USAGE)
    return click.confirm(question, default=False)


# ── the store's time ──────────────────────────────────────────────────────────────────────────────────────────────


@click.command("reset-time")
@click.argument("folder", metavar="DIR")
@click.option("--yes", is_flag=True, help="Don't ask for confirmation.")
def reset_time(folder: str, yes: bool) -> None:
    """Reset a store's time after the system clock was wrong. Stop the server first."""
    from kvql_server.tools import places, reset_time

    if folder.startswith(MONGODB):
        fail(
            "reset-time is not supported on MongoDB; "
            "back up the store to a folder, reset the backup, and copy it to a new database",
            USAGE,
        )
    if places.is_url(folder):
        fail(
            "reset-time is not supported on etcd; "
            "copy the store to a folder, reset the copy, and copy it to a new prefix",
            USAGE,
        )
    with _reported(folder) as place:
        files, now = place.files, time.time_ns() // 1000
        lock = files.lock(folder)
        try:
            found = reset_time.read(files, folder, now)
        finally:
            lock.release()
        if found.time <= now:
            click.echo("the store's time is not ahead of the system clock; nothing was changed")
            return
        ahead, says = timedelta(seconds=round((found.time - now) / 1_000_000)), f"{datetime.now():%Y-%m-%d %H:%M:%S}"
        click.echo(f"the store's time is {ahead} ahead of the system clock, which reads {says}")
        click.echo("a reset moves the store's future commit and expiry times back, without changing any values")
        click.echo(
            "a pair that was changed while the clock was wrong may expire too early if its history is no longer "
            "available"
        )
        if not yes and not _agreed(
            "reset-time", "is the system clock correct, and do you want to reset the store's time?"
        ):
            click.echo("nothing was changed")
            return
        stranded = reset_time.stranded_queues(found)
        copies = reset_time.reset(files, folder, now)
    click.echo(f"the store's time has been reset; the original files are kept as {', '.join(copies)}")
    for queue in stranded:
        click.echo(f"queue {queue.name} has {counted(queue.jobs, 'job')} stranded in the future; to fix this, run:")
        click.echo(queue.statement)


# ── copies ────────────────────────────────────────────────────────────────────────────────────────────────────────


@click.command()
@click.argument("target", metavar="DIR|URL")
@click.argument("to", metavar="TO")
@click.option("--as-of", metavar="TIME|REVISION", help="Copy an earlier state, such as 42 or '2 hours ago'.")
@click.option("--partial", is_flag=True, help="With --as-of, leave a namespace empty if its history is too short.")
@click.option("--follow", is_flag=True, help="Keep sending new commits to the URL until Ctrl-C or SIGTERM.")
@click.option("--interval", metavar="DURATION", help="With --follow, the time between restore points (default: 1s).")
@click.option("--key-file", metavar="FILE", help="Encrypt a continuous backup with the key in this file.")
@click.option("--no-encryption", is_flag=True, help="Allow an unencrypted backup to S3.")
@click.option("--keep", metavar="DURATION", help="How long to keep old restore points (remembered, initially 7d).")
@click.option(
    "--take-over", is_flag=True, help="Let a restored or copied store replace the original as the backup's writer."
)
@click.option(
    "--give-up", type=int, metavar="REVISION", help="Take over without the backup's commits up to its newest REVISION."
)
@click.option("--for-server", is_flag=True, hidden=True)
def backup(target: str, to: str, as_of: str | None, partial: bool, **flags: Any) -> None:
    """Back up a store, even while it is in use.

    The source is a folder, or a store in etcd (etcd://HOST:PORT/PREFIX) or MongoDB (mongodb://HOST:PORT/DATABASE).
    If TO is a new folder, the whole store is copied to it. For an on-disk store, TO can also be the URL of a continuous
    backup (file:///FOLDER or s3://BUCKET/PREFIX), in which case only new data is sent.
    """
    if backup_options.is_url(to) and as_of is None and not partial:
        _send(target, to, **flags)
        return
    _need_url(flags)
    _refuse_backup_url(target)
    if as_of is not None:
        _copy_earlier(target, to, as_of, is_partial=partial)
    elif partial:
        fail("--partial requires --as-of", USAGE)
    else:
        _copy(target, to, "backup")


def _moment(as_of: str) -> tuple[int | None, int | None]:
    from kvql_server.tools.store_copy import point_in_time

    try:
        return point_in_time.point_of(as_of)
    except ValueError as e:
        fail(f"--as-of: {e}", USAGE)


def _copy_earlier(target: str, to: str, as_of: str, *, is_partial: bool) -> None:
    import asyncio

    from kvql_server.tools.store_copy import point_in_time

    point = _moment(as_of)
    if "://" in to:
        fail(
            "the destination must be a folder when you use --as-of; you can move it afterwards with kvql-server copy",
            USAGE,
        )
    _exit_at_sigterm()
    with _exit_codes(target), _progress() as show:
        done, empty = asyncio.run(point_in_time.copy(target, to, point, show, is_partial=is_partial))
    _report_written("backup", to, done)
    if empty:
        click.echo(f"these namespaces were left empty because their history is too short: {', '.join(empty)}", err=True)
    _report_access(to)


def _exit_at_sigterm() -> None:
    """Turn SIGTERM into an exception, so that an unfinished copy is removed before the program ends."""
    signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(128 + number))


@click.command()
@click.option(
    "--from", "target", required=True, metavar="DIR|URL", help="A folder, etcd://…/PREFIX or mongodb://…/DATABASE."
)
@click.option(
    "--to", required=True, metavar="DIR|URL", help="A new folder, an empty prefix in etcd, or a new database."
)
def copy(target: str, to: str) -> None:
    """Copy a store between folders, etcd and MongoDB. To move a store, stop its servers first."""
    _copy(target, to, "copy", if_in_use="the store is in use, so commits made after the copy started are not included")


def _copy(target: str, to: str, noun: str, *, if_in_use: str = "") -> None:
    """Copy a store, calling the result ``noun`` in the output. Print ``if_in_use`` if a server uses the store."""
    from kvql_server.tools import places
    from kvql_server.tools.store_copy import conversion_losses
    from kvql_server.tools.store_copy.backup import copy_store

    _refuse_backup_url(to)
    if re.match(r"\w+://", to) and not (places.is_url(to) or to.startswith(MONGODB)):
        fail("a backup URL must begin with file:// or s3://", USAGE)
    _exit_at_sigterm()
    name = to.partition("?")[0]
    if target.startswith(MONGODB) or to.startswith(MONGODB):
        import asyncio

        from kvql_server.tools import in_mongodb

        with _exit_codes(target), _progress() as show:
            line, in_use = asyncio.run(in_mongodb.copy(target, to, show, _warn))
        click.echo(f'{noun} written to "{name}" ({line})')
        if in_use and if_in_use:
            click.echo(if_in_use, err=True)
        return
    with _reported(target) as place, _progress() as show:
        in_use = place.in_use
        if places.is_url(to) and not places.is_url(target):
            _warn([*conversion_losses.period_of_folder(place.reader, place.folder), conversion_losses.LARGE_HISTORY])
        done = copy_store(place.reader, place.folder, places.target_at(to), show)
    _report_written(noun, name, done)
    if done.left_out:
        click.echo(f"skipped an unfinished commit at the end of the log ({done.left_out:,} bytes)", err=True)
    _warn(done.lacks)
    if done.violations:
        violations = counted(done.violations, "constraint violation")
        click.echo(f"warning: the data has {violations}; run kvql-server verify on {name} for details", err=True)
    if in_use and if_in_use:
        click.echo(if_in_use, err=True)
    _fail_if_incomplete(noun, done.lacks)


def _fail_if_incomplete(noun: str, lacks: Sequence[str]) -> None:
    """Exit with an error if damaged history was skipped, because nobody may read the warnings of a scheduled job."""
    if lacks:
        fail(
            f"the {noun} has all the current rows and can be used, but lacks history that is damaged in the store",
            DAMAGED,
            hint="check the store's disk, stop the server, and run kvql-server verify --repair on the store",
        )


def _report_written(noun: str, name: str, done: Backup | Restoration) -> None:
    details = f"revision {done.revision}, {done.size:,} bytes, store ID {done.store}"
    click.echo(f'{noun} written to "{name}" and verified ({details})')


def _warn(sentences: Iterable[str]) -> None:
    for sentence in sentences:
        click.echo(f"warning: {sentence}", err=True)


@contextlib.contextmanager
def _progress() -> Iterator[Callable[[str], None]]:
    """Yield a function that replaces the last line on the terminal. Clear this line at the end."""

    def show(text: str) -> None:
        if sys.stderr.isatty():
            click.echo(f"\r\x1b[K{text}", nl=False, err=True)

    try:
        yield show
    finally:
        show("")


# ── continuous backups ────────────────────────────────────────────────────────────────────────────────────────────


def _need_url(flags: Mapping[str, object]) -> None:
    for flag, value in flags.items():
        if value not in (None, False):
            name = "--" + flag.replace("_", "-")
            fail(f"{name} requires a backup URL, such as file:///backups/kvql or s3://bucket/kvql", USAGE)


def _send(
    folder: str,
    url: str,
    *,
    follow: bool,
    interval: str | None,
    key_file: str | None,
    no_encryption: bool,
    keep: str | None,
    take_over: bool,
    give_up: int | None,
    for_server: bool,
) -> None:
    from kvql_server.system import audit, hangup
    from kvql_server.tools import places
    from kvql_server.tools.continuous_backup import ending, following

    if places.is_url(folder) or folder.startswith(MONGODB) or backup_options.is_url(folder):
        fail(
            "continuous backups are only supported for on-disk stores; back up to a new folder instead of a URL", USAGE
        )
    if follow and sys.platform == "win32":
        fail("--follow is not supported on Windows; use Task Scheduler to run the backup regularly", USAGE)
    if interval is not None and not follow:
        fail("--interval requires --follow", USAGE)
    if give_up is not None and not take_over:
        fail("--give-up requires --take-over", USAGE)
    with _exit_codes(folder):
        options = backup_options.for_writing(url, key_file, no_encryption, keep)
        interval_s = backup_options.seconds_of(interval, "--interval")
        if for_server and not follow:  # a server asks this before it starts
            click.echo(following.refusal(folder, options), nl=False)
            return
        with places.opened(folder):
            if not follow:
                _send_once(folder, options, take_over=take_over, give_up=give_up)
                return
            with following.writer(folder, options) as writer:
                writer.sender.forces = take_over
                writer.sender.gives_up = give_up
                audit.start_logging("json" if for_server else "text", "info")
                hangup.listen()
                with ending.ending(options.address.name, with_input=for_server) as wait:
                    writer.follow(wait, interval_s)


def _send_once(folder: str, options: backup_options.Options, *, take_over: bool, give_up: int | None) -> None:
    from kvql_server.tools.continuous_backup import follower_requests, following

    point = None
    while point is None:
        try:
            with following.writer(folder, options) as writer, _progress() as writer.sender.show:
                writer.sender.forces = take_over
                writer.sender.gives_up = give_up
                point = writer.once()
            sent = f"{writer.sender.sent_bytes:,} bytes sent"
            warnings = [writer.upkeep_error]
        except base.Locked:
            # a follower keeps its own period, so it cannot take another one, and a request cannot carry a revision
            if give_up is not None or not (options.keep_s == 0 or (take_over and options.keep_s is None)):
                raise
            point = follower_requests.send(folder, options, forces=take_over)
            sent = "sent by the running backup process"
            warnings = []
    click.echo(f"backup at {options.address.name} updated (revision {point.revision}, {sent}, store ID {point.store})")
    _warn(filter(None, [*point.lacks, *warnings]))
    _fail_if_incomplete("backup", point.lacks)


@click.command()
@click.argument("url", metavar="URL")
@click.argument("to", metavar="DIR")
@click.option("--key-file", metavar="FILE", help="Key file for an encrypted backup.")
@click.option("--as-of", metavar="TIME|REVISION", help="Restore an earlier state, such as 42 or '2 hours ago'.")
@click.option("--partial", is_flag=True, help="With --as-of, leave a namespace empty if its history is too short.")
@click.option("--store", metavar="ID", help="Choose a store, if several have written to the backup.")
def restore(url: str, to: str, key_file: str | None, as_of: str | None, partial: bool, store: str | None) -> None:
    """Restore a continuous backup to the new folder DIR, including its history, and verify the result.

    URL is file:///FOLDER or s3://BUCKET/PREFIX. To restore a one-off backup, simply copy its folder.
    """
    if partial and as_of is None:
        fail("--partial requires --as-of", USAGE)
    if "://" in to:
        fail(
            "the destination must be a folder; you can move the restored store afterwards with kvql-server copy", USAGE
        )
    with _exit_codes(to):
        _refuse_folder(url, to, as_of)
    _exit_at_sigterm()
    done = _restore(url, to, key_file, as_of, store, is_partial=partial)
    _report_written("restored store", to, done)
    click.echo(f"used the restore point from {timestamp_text(from_micros(done.point.time))}")
    _warn(done.warnings)
    if as_of is not None:
        _report_access(to)


def _report_access(folder: str) -> None:
    """Show who can read a copy of an earlier state, because later revocations are missing from it."""
    from kvql_server.engines.disk import manifest
    from kvql_server.engines.disk.os_files import OsReader
    from kvql_server.tools.stored_pairs import Loaded

    reader = OsReader()
    with _exit_codes(folder), closing(Loaded(reader, folder, manifest.read(reader, folder))) as loaded:
        users = loaded.users()
        public = loaded.public_namespaces()
    if users or public:
        warning = (
            "this is an earlier state, so access that you have since taken away may be back; "
            "review the users, their privileges and the public namespaces before clients connect"
        )
        _warn([warning])
        click.echo(f"users: {', '.join(users) or 'none'}", err=True)
        click.echo(f"public namespaces: {', '.join(public) or 'none'}", err=True)


def _refuse_folder(source: str, to: str, as_of: str | None) -> None:
    """Explain what to do if ``restore`` is given a one-off backup, or a path instead of a URL."""
    from kvql_server.engines.disk import manifest

    folder = source
    code = USAGE
    if backup_options.is_url(source):
        address = backup_options.address_of(source)
        if not isinstance(address, backup_options.FolderAddress):
            return
        folder = address.path
        code = FOLDER  # as for any other URL without a continuous backup
    if os.path.isfile(os.path.join(folder, manifest.NAME)):
        command = shlex.join(["kvql-server", "backup", folder, to])
        hint = f"start the server with --data {shlex.quote(folder)}, or first make a copy with: {command}"
        if as_of is not None:
            hint = f"to copy an earlier state, run: {command} --as-of {shlex.quote(as_of)}"
        fail(f'"{folder}" is already a complete store', code, hint=hint)
    if os.path.isdir(os.path.join(source, "points")):
        url = backup_options.FolderAddress(os.path.abspath(source)).name
        fail(f'"{source}" is a continuous backup, which must be given as a URL', USAGE, hint=f"use {url}")
    if "://" not in source:
        fail(f'there is no backup in "{source}"', USAGE, hint="check the path, or use a file:// or s3:// URL")


def _restore(
    url: str, to: str, key_file: str | None, as_of: str | None, store: str | None, *, is_partial: bool = False
) -> Restoration:
    from kvql_server.tools.continuous_backup import restoring
    from kvql_server.tools.continuous_backup.choosing import Moment
    from kvql_server.tools.continuous_backup.points import Points

    moment = Moment() if as_of is None else Moment(*_moment(as_of))
    with _exit_codes(to), _progress() as show:
        points = Points.for_restore(backup_options.for_reading(url, key_file), lambda sentence: _warn([sentence]))
        return restoring.restore(points, to, moment, show, is_partial=is_partial, store=store)


def _verify_backup(
    url: str, *, key_file: str | None, as_of: str | None, store: str | None, max_age: str | None, hashed: bool
) -> None:
    import tempfile

    from kvql_server.engines.disk.os_files import OsReader

    _exit_at_sigterm()
    with _exit_codes("the temporary folder"), tempfile.TemporaryDirectory(prefix="kvql-verify-") as work:
        limit_s = backup_options.seconds_of(max_age, "--max-age")
        done = _restore(url, folder := os.path.join(work, "store"), key_file, as_of, store)
        for name, point in (("oldest", done.oldest), ("checked", done.point)):
            click.echo(f"{name} restore point: revision {point.revision}, {timestamp_text(from_micros(point.time))}")
        click.echo(
            f"{counted(done.points, 'restore point')} available; the restored store will take up {done.size:,} bytes"
        )
        click.echo(f"last heartbeat: {_age(round(done.sign_age_s))} ago")
        _warn(done.warnings)
        click.echo(_verdict(done.examination, has_warnings=bool(done.warnings)))
        if hashed:
            _print_hash(OsReader(), dataclasses.replace(done.examination, folder=folder))
    if limit_s is not None:
        _check_age(done, limit_s)
    _fail_if_incomplete("backup", done.point.lacks)


def _check_age(done: Restoration, limit_s: float) -> None:
    if done.sign_age_s > limit_s:
        fail(f"the backup process has not sent a heartbeat for {_age(round(done.sign_age_s))}; restart it", FAILED)
    failing_s = (done.sign.time - done.sign.failing_since) / 1_000_000
    if done.sign.failing_since and failing_s > limit_s:
        fail(f"the backup process has been failing for {_age(round(failing_s))}; check its log", FAILED)


# ── status ────────────────────────────────────────────────────────────────────────────────────────────────────────


@click.command()
@click.argument("target", required=False)
@click.option("--data", help="Folder that holds the store (default: ./data).")
@click.option("--engine", help="URL of a store in etcd or MongoDB.")
@click.option("--format", "form", type=click.Choice(["text", "json"]), default="text", show_default=True)
def status(target: str | None, data: str | None, engine: str | None, form: str) -> None:
    """Show the state and size of a store, even while it is in use.

    TARGET is the store's folder, or an etcd or MongoDB URL.
    """
    import asyncio

    from kvql_server.tools.places import is_url
    from kvql_server.tools.status import backups, figures

    if target is not None and (data is not None or engine is not None):
        fail("TARGET cannot be combined with --data or --engine", USAGE)
    _refuse_backup_url(target or "")
    if target is not None and "://" in target and not (is_url(target) or target.startswith(MONGODB)):
        fail(f"status does not accept a server URL; pass the store's folder instead of {target}", USAGE)
    settings = load_settings({} if target else {"data": data, "engine": engine})
    target = target or (settings.engine if settings.in_etcd or settings.in_mongodb else settings.data)
    lines: Iterable[tuple[str, str]]
    if target.startswith(MONGODB):
        from kvql_server.tools import in_mongodb

        with _exit_codes(target):
            lines = in_mongodb.lines(found := asyncio.run(in_mongodb.figures(target)))
    else:
        with _reported(target) as place:
            found = place.state() | figures(place.reader, place.folder, time.time(), with_usage=not is_url(target))
        if not is_url(target) and (reports := backups(target, found["revision"], time.time())):
            found["backups"] = reports
        lines = _status_lines(found, None if is_url(target) else target)
    if form == "json":
        click.echo(msgspec.json.encode(found))
    else:
        for name, text in lines:
            click.echo(f"{name + ':':<12}{text}")


def _status_lines(found: dict[str, Any], folder: str | None) -> Iterator[tuple[str, str]]:
    """Yield the label and text of each line. ``folder`` is None for a store in etcd."""
    if found["state"] == "stopped":
        yield "state", "stopped cleanly" if found["closed"] else "stopped without a clean shutdown"
    else:
        process, url = found["process"], found["url"]
        at = f", serving at {url}" if url is not None else ""
        yield "state", "running" + (f", process {process}" if process is not None else "") + at
    yield from _cluster_lines(found)
    for gateway in found.get("gateways", ()):
        yield "gateway", _gateway(gateway)
    if "disk_free_bytes" in found:
        free, writable = found["disk_free_bytes"], found["disk_writable_bytes"]
        yield "disk", f"{free:,} bytes free, {writable:,} available for writes"
    for name in ("folder", "format", "store", "epoch", "revision"):
        yield name, str(found[name])
    for report in found.get("backups", ()):
        yield "backup", _backup(report)
    if found["ahead_s"] > _AHEAD_S:
        ahead = timedelta(seconds=found["ahead_s"])
        if folder is None:
            advice = (
                "stop the servers, copy the store to a folder, run kvql-server reset-time on the copy, "
                "and copy it to a new prefix"
            )
        else:
            advice = f"stop the server and run kvql-server reset-time {shlex.quote(folder)}"
        yield "time", f"{ahead} ahead of the system clock; to correct it, {advice}"
    yield (
        "log",
        f"{counted(found['segments'], 'segment')}, {counted(found['records'], 'record')}, "
        f"{found['log_bytes']:,} bytes ({found['log_bytes_allocated']:,} on disk)",
    )
    if found["erasure_waits"]:
        yield "erasure", "waiting for disk space, so deleted values are still on disk; free some space"
    for name, usage in found.get("namespaces", {}).items():
        sizes = "{data_bytes:,} bytes of data, {index_bytes:,} of indexes, {history_bytes:,} of history"
        yield "namespace", f"{name} {sizes.format_map(usage)}"
    if found["checkpoint"] is None:
        yield "checkpoint", "none"
        return
    pairs = found["checkpoint_pairs"]
    yield (
        counted(found["layers"], "layer") if "layers" in found else "checkpoint",
        f"revision {found['checkpoint_revision']}, {'no footer' if pairs is None else counted(pairs, 'pair')}, "
        f"{found['checkpoint_bytes']:,} bytes, {_age(found['checkpoint_age_s'])} old",
    )
    for namespace, kept in found["history"].items():
        changes = counted(kept["changes"], "change")
        reach = f"since revision {kept['oldest_revision']}"
        if kept["oldest_time"] is not None:
            reach += f" ({timestamp_text(from_micros(kept['oldest_time']))})"
        yield "history", f"{namespace} {changes}, {kept['bytes']:,} bytes, {reach}"


def _cluster_lines(found: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Describe the other servers of a store in etcd, and the members of etcd."""
    for standby in found.get("standbys", ()):
        behind = f", {standby['behind_s']} s behind" if standby["behind_s"] > 1 else ""
        yield "standby", f"{standby['url'] or 'a server'}, up to revision {standby['revision']}{behind}"
    for member in found.get("etcd", ()):
        if member["error"] is not None:
            yield "etcd", f"{member['member']} is not responding: {member['error']}"
            continue
        leads = ", etcd leader" if member["leads"] else ""
        quota = "" if member["quota"] is None else f" of {member['quota']:,}"
        size = f"{member['bytes_in_use']:,}{quota} bytes"
        yield "etcd", f"{member['member']}, version {member['version']}, {size}{leads}"


def _gateway(report: dict[str, Any]) -> str:
    text = f"{report['address']}, {counted(report['namespaces'], 'namespace')}"
    if report["missing"]:
        text += f", {report['missing']} not served yet"
    silent_s = round(time.time()) - report["time"]
    if silent_s > _SILENT_S:
        return f"{text}, no report for {_age(silent_s)}"
    return f"{text}, {report['behind_ms'] / 1000:.1f} s behind"


def _backup(report: dict[str, Any]) -> str:
    if report["revision"] is None:
        state = f"no restore point yet after {_age(report['checked_s'])}"
    elif report["lag_revisions"]:
        behind = f"{counted(report['lag_revisions'], 'revision')} and {_age(round(report['lag_s']))} behind"
        state = f"up to revision {report['revision']}, {behind}"
    else:
        state = f"up to revision {report['revision']}, 0 s behind, checked {_age(report['checked_s'])} ago"
    failure = report["error"] and f"FAILED: {report['error']}"
    return "; ".join(filter(None, [f"{report['url']}, {state}", failure, report["lacks"]]))


def _age(seconds: int) -> str:
    minutes, hours, days = seconds // 60, seconds // 3600, seconds // 86_400
    if minutes < 2:
        return f"{seconds} s"
    return f"{minutes} min" if hours < 2 else f"{hours} h" if days < 2 else f"{days} d"
