"""Name each failure when it happens. A run that is killed for its time never prints pytest's summary."""


class EarlyFailures:
    def __init__(self, config):
        self._config = config

    def pytest_runtest_logreport(self, report):
        if not report.failed or hasattr(self._config, "workerinput"):
            return
        crash = getattr(report.longrepr, "reprcrash", report.longrepr)
        cause = str(crash).partition("\n")[0]
        terminal = self._config.get_terminal_writer()
        terminal.write(f"\nfailure in {report.nodeid}: {cause}\n", flush=True)
