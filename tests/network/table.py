"""Let all kinds of waits meet one failure together. Run as a program, print the table for the page on testing."""

import random
import traceback
from concurrent import futures

from tests.network.failures import DISTURBANCES
from tests.network.hosts import FIRST, aside, client_ports
from tests.network.waits import AFTER, DURING, GOES_ON, JUST_BEFORE, LOST, ONCE, ROWS, Program
from tests.servers import WAIT_S

_IN_WORDS = {
    GOES_ON: "It continues after reconnecting.",
    ONCE: "It succeeds, and takes effect exactly once.",
    LOST: "It raises a connection error (08006).",
}
_UNDISTURBED = {GOES_ON: "Continues", ONCE: "Succeeds once"}


def markdown():
    lines = [["Operation", "Lost connection", *map(str.capitalize, DISTURBANCES)]]
    lines.append(["---"] * len(lines[0]))
    for title, row in ROWS.items():
        disturbed = [_UNDISTURBED[row.after_disturbance]] * len(DISTURBANCES)
        lines.append([title[0].upper() + title[1:], _IN_WORDS[row.after_failure], *disturbed])
    return "".join(f"| {' | '.join(cells)} |\n" for cells in lines)


class _Cell:
    def __init__(self, title, site):
        self.title = title
        row = ROWS[title]
        self.expected = row.after_disturbance if site.keeps_connections else row.after_failure
        self.seen = "it still waits"
        before = client_ports()
        self._steps = row.wait(Program(site))
        self._moment = next(self._steps)
        site.port_owners |= dict.fromkeys(client_ports() - before, title)

    def go_on(self, moment):
        if moment != self._moment:
            return
        try:
            self._moment = next(self._steps)
        except StopIteration as end:
            self.seen = end.value
        except Exception:  # noqa: BLE001 - it is reported as the outcome
            self.seen = traceback.format_exc(limit=3)


def column(failure, site):
    """Run one column, and raise an AssertionError with all cells that differ from the table."""
    steps = failure(site)
    next(steps)
    site.observe(FIRST)
    cells = [_Cell(title, site) for title in random.sample(list(ROWS), len(ROWS))]

    def reach(moment):
        calls = {aside(cell.go_on, moment): cell.title for cell in cells}
        blocked = [calls[call] for call in futures.wait(calls, WAIT_S).not_done]
        assert moment == AFTER or not blocked, f"these hold up the failure: {blocked}"

    reach(JUST_BEFORE)
    site.observer.close()
    next(steps)
    reach(DURING)
    site.observe(next(steps))
    reach(AFTER)
    wrong = [f"{cell.title}: not {cell.expected}, but {cell.seen}" for cell in cells if cell.seen != cell.expected]
    assert not wrong, "\n" + "\n".join(wrong)
    return f"{len(cells)} cells"


if __name__ == "__main__":
    print(markdown(), end="")
