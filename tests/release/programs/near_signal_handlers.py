"""A timeout that a signal handler raises interrupts a slow decoder, and ``pop`` then leaves the pair in the store."""

import signal

import kvql

slow = {"report.pdf"}


def download(name):
    if name in slow:
        signal.raise_signal(signal.SIGUSR1)
    return f"the contents of {name}"


def time_out(number, frame):
    raise TimeoutError


previous = signal.signal(signal.SIGUSR1, time_out)
store = kvql.open("store", decoder=download)
store["attachment"] = "report.pdf"
store.pop("attachment")  # fails
"attachment" in store
slow.clear()
store.pop("attachment"), store.pop("attachment", None)
store.close()
signal.signal(signal.SIGUSR1, previous) is time_out
