"""Generates 60 days of synthetic order lines and offers, up to yesterday.

Each customer shops in one department, and tends to accept offers from it. Offered products never
occur in orders, so only the meaning of their names connects the two.

Usage: ``python -m tondo.examples.baskets.prepare FOLDER``
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

ORDERED = {
    "baking": ["wheat flour", "baking powder", "brown sugar", "dry yeast", "vanilla extract"],
    "pets": ["dog food", "cat litter", "dog leash", "cat treats", "flea collar"],
    "tools": ["claw hammer", "screwdriver set", "wood screws", "hand saw", "pliers"],
    "wine": ["red wine", "chardonnay", "pinot noir", "champagne", "sauvignon blanc"],
}
OFFERED = {
    "baking": ["cake mix", "bread dough"],
    "pets": ["puppy chew toy", "kitten bed"],
    "tools": ["cordless drill", "socket wrench"],
    "wine": ["bottle of merlot", "cabernet"],
}
USER_AGENTS = (
    "Mozilla/5.0 (iPhone; CPU iPhone OS 18_1 like Mac OS X) Mobile/15E148",
    "Mozilla/5.0 (Linux; Android 15; SM-X710) Chrome/131.0 Safari/537.36",
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64; rv:133.0) Firefox/133.0",
)
CUSTOMERS, ORDERS_PER_CUSTOMER, OFFERS_PER_CUSTOMER = 200, 10, 20


def prepare(folder: Path) -> None:
    """Writes ``order_lines.parquet`` and ``offers.parquet``."""
    random = Random(0)
    departments = {f"c{number}": random.choice([*ORDERED]) for number in range(CUSTOMERS)}
    folder.mkdir(parents=True, exist_ok=True)
    for name, generate in (("order_lines", _order_lines), ("offers", _offers)):
        rows = [row for pair in departments.items() for row in generate(random, *pair)]
        pq.write_table(pa.Table.from_pylist(rows), folder / f"{name}.parquet")


def _order_lines(random: Random, customer: str, department: str) -> Iterator[dict[str, Any]]:
    user_agent = random.choice(USER_AGENTS)
    for order in range(ORDERS_PER_CUSTOMER):
        start = _random_time(random)
        for line, product in enumerate(random.sample(ORDERED[department], random.randint(1, 3))):
            yield {
                "order_id": f"{customer}-{order}",
                "line": line,
                "customer_id": customer,
                "product": product,
                "cents": random.randint(99, 2_999),
                "user_agent": user_agent,
                "added_at": start + timedelta(minutes=4 * line),
            }


def _offers(random: Random, customer: str, department: str) -> Iterator[dict[str, Any]]:
    for offered_department in random.choices([*OFFERED], k=OFFERS_PER_CUSTOMER):
        yield {
            "customer_id": customer,
            "product": random.choice(OFFERED[offered_department]),
            "user_agent": random.choice(USER_AGENTS),
            "shown_at": _random_time(random),
            "accepted": random.random() < (0.7 if offered_department == department else 0.05),
        }


def _random_time(random: Random) -> datetime:
    midnight = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
    return midnight - timedelta(minutes=random.randrange(60, 60 * 24 * 60))


if __name__ == "__main__":
    prepare(Path(sys.argv[1]))
