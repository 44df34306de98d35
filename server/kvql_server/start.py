"""The entry point of ``kvql-server``. It configures the process before anything else is imported."""

import signal
import sys


def main() -> None:
    is_service = sys.argv[1:2] in (["start"], ["gateway"]) or "--follow" in sys.argv
    if is_service and sys.platform != "win32":
        # The imports take some tenths of a second. A SIGHUP in this time waits for ``hangup.listen``.
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGHUP})
    try:
        from kvql_server.main import main as command

        command()
    except ModuleNotFoundError as e:
        from kvql.support import packages

        sys.exit(packages.report_missing("kvql-server", e))
