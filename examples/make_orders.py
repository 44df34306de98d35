"""Write a small CSV file with invented orders, to try the console: ``python examples/make_orders.py FILE``."""

from __future__ import annotations

import csv
import random
import sys
from datetime import date, timedelta

CITIES = {"Lyon": 24, "Porto": 19, "Bonn": 15, "Turin": 13, "Ghent": 10, "Malmö": 8, "Graz": 6, "Tartu": 4, "Ulm": 3}
PRICES = {"notebook": 6.5, "pen": 2.4, "ink": 9.9, "lamp": 34.0, "backpack": 49.0}
STATES = {"shipped": 14, "paid": 4, "open": 2, "returned": 1}


def write(path: str, count: int = 500) -> None:
    chance = random.Random(1)

    def one_of(weights: dict[str, int]) -> str:
        return chance.choices(list(weights), list(weights.values()))[0]

    days = sorted(int(chance.triangular(-60, 420, 330)) % 365 for _ in range(count))
    with open(path, "w", encoding="utf-8", newline="") as file:
        writer = csv.writer(file, lineterminator="\n")
        writer.writerow(["id", "day", "city", "product", "quantity", "total", "status"])
        for number, day in enumerate(days, 1001):
            product, quantity = chance.choice(list(PRICES)), 1 + int(chance.expovariate(0.6))
            ordered, total = date(2025, 1, 1) + timedelta(day), f"{quantity * PRICES[product]:.2f}"
            writer.writerow([f"o{number}", ordered, one_of(CITIES), product, quantity, total, one_of(STATES)])


if __name__ == "__main__":
    write(sys.argv[1])
