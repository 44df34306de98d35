"""Take the screenshot of the review page: ``python -m tests.server.frontends.http.console.review_picture FILE``."""

import sys
import tempfile
from pathlib import Path

from playwright.sync_api import expect

from tests.server.frontends.http.client import HTTP, Http, basic
from tests.server.frontends.http.console.browser import Console, chromium
from tests.servers import ADMIN, PASSWORDS, Server

SETUP = """
CREATE TABLE customers (id integer PRIMARY KEY, name text, credit integer, note text);
INSERT INTO customers SELECT n, 'customer ' || n, 50, 'none' FROM generate_series(1, 500) AS n;
UPDATE customers SET note = repeat('Called about the late delivery. ', 12) || 'Agreed to refund 20 EUR.' WHERE id = 2;
CREATE NAMESPACE queues;
CREATE USER agent PASSWORD 'a-long-random-password';
GRANT WRITE ON NAMESPACE customers TO agent;
GRANT WRITE ON NAMESPACE queues TO agent;
ALTER USER agent SET (max_changed_rows = 100, max_unreviewed_rows = 150)"""
WORK = """
UPDATE customers SET credit = credit + 25, note = replace(note, '20 EUR', '2000 EUR') WHERE id <= 2;
USE queues;
PUSH jobs {"task": "refund", "customer": 2, "amount": 2000};
UPDATE customers SET credit = 0 WHERE id BETWEEN 101 AND 200"""


def take_screenshot(port: int, path: str) -> None:
    Http(port, basic()).run(SETUP)
    Http(port, basic("agent", "a-long-random-password")).run(WORK)
    with chromium() as browser:
        size = {"width": 1200, "height": 860}
        console = Console(browser, f"http://127.0.0.1:{port}/", viewport=size, device_scale_factor=1.5)
        console.log_in(ADMIN, PASSWORDS[ADMIN]).ready().press("Alt+a")
        expect(console[".account li"]).to_have_count(3)
        console.page.screenshot(path=path, animations="disabled")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        server = Server(Path(folder), "memory", HTTP).start()
        try:
            take_screenshot(server.http_port, sys.argv[1])
        finally:
            server.stop()
