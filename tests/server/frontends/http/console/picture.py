"""Take the picture of the console for the documents: ``python -m tests.server.frontends.http.console.picture FILE``."""

import sys

from playwright.sync_api import expect

from tests.checkout import ROOT
from tests.server.frontends.http.console.browser import Console, chromium
from tests.server.frontends.http.ui import Ui

CHANGES = """
UPDATE orders SET status = 'shipped' WHERE status = 'paid' AND city = 'Ulm';
INSERT INTO orders VALUES ('000000000501', {"id": "o1501", "city": "Graz", "total": 34.00, "status": "open"});
UPDATE orders SET quantity = 2, total = 68.00 WHERE id = 'o1200';
UPDATE orders SET status = 'paid' WHERE id = 'o1501'"""

if __name__ == "__main__":
    with Ui("examples/orders.csv", cwd=ROOT) as ui, chromium() as browser:
        size = {"width": 1320, "height": 680}
        console = Console(browser, ui.link(), color_scheme="dark", viewport=size, device_scale_factor=1.5).ready()
        console[".watching"].wait_for()
        ui.client().run(CHANGES)
        expect(console["#events li"]).to_have_count(5)
        console.run(
            "SELECT city, count(*) AS orders, sum(total) AS revenue\nFROM orders\nGROUP BY city ORDER BY revenue DESC;"
        )
        expect(console[".cm-line .is-keyword"]).to_have_count(9)
        console.page.screenshot(path=sys.argv[1], animations="disabled")
