"""Run the scenes on separate hosts: all in ``make soak ONLY=network``, or one with ``python -m tests.network``."""

import argparse
import faulthandler
import os
import random
import shutil
import subprocess
import sys
import traceback
import warnings
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import kvql
from tests.checkout import ROOT
from tests.network import hosts, recipes, stale_reads, table, vanishing
from tests.network.failures import DISTURBANCES, FAILURES

SCENES = {
    "vanished clients": vanishing.vanished_clients,
    **{name: partial(table.column, failure) for name, failure in (FAILURES | DISTURBANCES).items()},
    "other clients": recipes.other_clients,
    "stale reads": stale_reads.stale_reads,
}
SCENE_S = 500
MISSING = "separate hosts need root, and Debian's iproute2, nftables, etcd-server and nginx-light"


def has_programs():
    return all(map(shutil.which, ("ip", "ss", "tc", "nft", "unshare", "setpriv", "etcd", "nginx")))


def may_make_hosts():
    if os.geteuid() != 0 or not shutil.which("unshare"):
        return False
    return not subprocess.run(["unshare", "--net", "--mount", "true"], check=False).returncode


def play(name, *options):
    """Run a scene in a process with namespaces of its own."""
    command = [sys.executable, "-m", "tests.network", name, *options]
    return subprocess.run(command, cwd=ROOT, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)


def failed_scenes(names, *options):
    """Run two scenes at once, because they mostly wait. Print their results, and return the names of the failed."""
    failed = []
    with ThreadPoolExecutor(2) as pool:
        for name, done in zip(names, pool.map(lambda name: play(name, *options), names), strict=True):
            print(f"{name}: {done.stdout.strip()}", flush=True)
            if done.returncode:
                failed.append(name)
    return failed


def soak(seconds, seed):
    if not has_programs() or not may_make_hosts():
        return f"SKIPPED: {MISSING}"
    failed = failed_scenes(SCENES, f"--seed={seed}")
    assert not failed, failed
    return (
        f"{len(table.ROWS)} waits against {len(FAILURES | DISTURBANCES)} failures, vanished clients and other clients"
    )


def main():
    """Run one scene. The caller must have entered the namespaces."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scene", choices=SCENES)
    parser.add_argument("--short", action="store_true", help="use short timers")
    parser.add_argument("--seed", type=int, default=0, help="chooses the order of the waits")
    options = parser.parse_args()
    random.seed(options.seed)
    warnings.simplefilter("ignore", kvql.ReplicaWarning)
    faulthandler.dump_traceback_later(SCENE_S, exit=True)
    site = hosts.Site(is_short=options.short)
    try:
        print(SCENES[options.scene](site))
    except Exception:  # noqa: BLE001 - it is printed, with the logs that end with this process
        for log in sorted(hosts.FOLDER.glob("*.log")):
            lines = [line for line in log.read_text().splitlines() if "kvql.audit" not in line or " start " in line]
            print(f"── {log.name}", *lines[-12:], sep="\n")
        traceback.print_exc(file=sys.stdout)
        return 1
    finally:
        site.stop()
    return 0
