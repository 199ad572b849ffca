"""The project of the scenarios: the classification template, with a stream of orders."""

from __future__ import annotations

import csv
from collections import Counter
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import orjson

from tests.support.app.installation import Installation
from tondo.app.projects.starter.service.templates import create_project, write_orders_and_returns

PROJECT = "shop"
FAMILY = f"{PROJECT}.returns"
"""Also the name of the deployment, and of the model in URLs."""
DEPLOYMENT = f"Deployment/{FAMILY}"
SERVICE, REPLAY_SERVICE = "return_risk", "return_risk_replay"
FEATURES = 6
"""The number of features in the service."""
EVENTS_PATH = "/v1/sources/orders/events"
STREAM_WORKER = "tondo:stream:orders:0"
TODAY = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
"""The end of the data. Relative to this time, the data is the same in every run."""

Body = Mapping[str, Any]

_PREPARE = f"""
import tondo

store = tondo.open()
store.apply(".")
for source in ("orders", "returns"):
    store.ingest(source, f"data/{{source}}.csv")
for depth in (2, 3, 4):
    store.train("{FAMILY}", local=True, rounds=12, max_depth=depth, baselines="none")
    store.promote("{FAMILY}:1")
for view in ("buying", "returning"):
    store.materialize(view)
"""
_ADDITIONS = {
    "project.yaml": "spec: {tier: 2}\n",
    "definitions.py": (
        f'replay = f.FeatureService("{REPLAY_SERVICE}", [buying, basket], clock="replay")\n'
    ),
}
_REPLACEMENTS = (
    ("definitions.py", 'table="lake.orders",', 'table="lake.orders",\n    stream="orders",'),
    # Scenarios report outcomes within seconds.
    ("models/returns/model.py", ", label_delay=days(3)", ""),
    ("deployment.yaml", "name: returns", f"name: {FAMILY}"),
    ("deployment.yaml", "  model: returns\n", ""),
)


def write_project(folder: Path) -> None:
    """Writes the project and its data into a new folder, which must be named ``shop``."""
    create_project(folder, "classification", TODAY)
    write_orders_and_returns(folder / "data", TODAY - timedelta(days=60), TODAY, return_days=7)
    for name, text in _ADDITIONS.items():
        (folder / name).write_text((folder / name).read_text() + text)
    for name, old, new in _REPLACEMENTS:
        replace_in(folder / name, old, new)


def replace_in(file: Path, old: str, new: str) -> None:
    """Replaces the first occurrence of a text, which must be in the file."""
    text = file.read_text()
    assert old in text, f"{old!r} is not in {file}"
    file.write_text(text.replace(old, new, 1))


def prepare_home(installation: Installation) -> None:
    """Ingests, trains versions 1 to 3, promotes version 1 and materializes, in one process."""
    done = installation.run(installation.python, "-c", _PREPARE)
    assert done.returncode == 0, done.stderr


def request_bodies(folder: Path) -> list[Body]:
    """Prediction requests for customers whose features do not change while the tests run.

    Customers are left out if one of their events leaves the 30-day windows around today.
    """
    edge = TODAY - timedelta(days=30)
    first, last = edge - timedelta(hours=2), edge + timedelta(hours=28)
    customers, changing = set(), set()
    for source, column in {"orders": "ordered_at", "returns": "returned_at"}.items():
        for row in csv.DictReader((folder / "data" / f"{source}.csv").read_text().splitlines()):
            customers.add(row["customer_id"])
            if first <= datetime.fromisoformat(row[column]) <= last:
                changing.add(row["customer_id"])
    return [
        {"entities": {"customer_id": name}, "request": {"amount": 10.0 + n, "items": 1 + n % 5}}
        for n, name in enumerate(sorted(customers - changing))
    ]


def order(customer: str, number: int) -> dict[str, Any]:
    """An order that was placed just now, with the id ``<customer>-<number>``."""
    return {
        "order_id": f"{customer}-{number}",
        "customer_id": customer,
        "amount": 5.0 + number % 60,
        "items": 1,
        "ordered_at": datetime.now(UTC).isoformat(),
    }


def stream_orders(platform: Installation, customer: str, numbers: range) -> int:
    """Sends orders with ``features ingest --stream``, which waits until they are in the lake.

    Returns the number of rows that the command reports. That includes events that others pushed
    at the same time.
    """
    file = platform.folder.parent / f"orders-{customer}-{numbers.start}.ndjson"
    file.write_bytes(b"".join(orjson.dumps(order(customer, n)) + b"\n" for n in numbers))
    return int(platform.data("features", "ingest", "orders", str(file), "--stream")["rows"])


def orders_in_lake(platform: Installation, customer: str) -> Counter[str]:
    """How often each order of a customer is in the lake."""
    from tondo.features.offline.iceberg import IcebergLake

    ids = IcebergLake(platform.home / "lake").scan("lake.orders", columns=["order_id"])[0]
    return Counter(each for each in ids.to_pylist() if each.startswith(f"{customer}-"))


def orders_in_log(platform: Installation, customer: str) -> Counter[str]:
    """How often each order of a customer is in the event log."""
    from tondo.features.stream.embedded import EmbeddedLog
    from tondo.features.system.clock import SystemClock

    log, rows, offset = EmbeddedLog(platform.home / "log/orders", 1, SystemClock()), [], 0
    while events := log.read(0, offset, 10_000):
        rows += [event.row for event in events]
        offset = events[-1].offset + 1
    return Counter(row["order_id"] for row in rows if row["customer_id"] == customer)
