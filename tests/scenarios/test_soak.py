"""A month of a platform's life in 90 minutes, from the wheel, on real servers, with crashes.

``SOAK_DAYS=8`` runs less of it, but then the check of growth fails, because Ray's logs are kept for
seven of its days. Nothing else may run on the machine.
"""

from __future__ import annotations

import itertools
import os
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.scenarios.support import CONTROL, kill, running
from tests.servers.kafka import kafka_server
from tests.servers.minio import MinioServer
from tests.servers.postgres import postgres_server
from tests.servers.redis import redis_server
from tests.servers.storage import storage_server
from tests.support.app.drill import LIST_IDS
from tests.support.app.installation import (
    REPLICA,
    Installation,
    assert_eventually,
    installed,
    wait_until,
)
from tests.support.app.shop import STREAM_WORKER
from tests.support.app.soak.clients import PATIENCE_S, Clients
from tests.support.app.soak.project import (
    CUSTOMERS,
    Row,
    new_event,
    write_project,
    write_rows,
    write_schedules,
)
from tests.support.app.soak.usage import Sample, baselines, sampling
from tests.support.environments import LOCKED, create_environment

DAYS, DAY_S, KILL_EVERY_S = int(os.environ.get("SOAK_DAYS", "30")), 180, 600
HISTORY_S = 150 * 86_400
# The processes with the most state come first, so that they then run long enough to show a leak.
VICTIMS = (
    CONTROL,
    STREAM_WORKER,
    "tondo:predictions",
    "tondo:events",
    "ServeReplica:tondo-llm:Gateway",
    REPLICA,
    "HAProxyManager",
    "ServeReplica:tondo-api:Api",
    "ServeController",
)
OUTAGE_ALERTS, BUDGET_ALERTS = {"replicas", "door", "stream", "service"}, {"budget", "spent"}
SLACK = {"MiB": 20, "descriptors": 10, "threads": 10, "processes": 1, "files": 20}
"""Over the last third of the run, each measure may grow by 5% plus this amount."""

pytestmark = [pytest.mark.release, pytest.mark.cluster, pytest.mark.timeout(DAYS * DAY_S + 3_600)]


@dataclass
class Month:
    platform: Installation
    clients: Clients
    vouchers: list[Row]
    start: datetime
    erased: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    samples: list[Sample] = field(default_factory=list)
    alerts: list[dict[str, Any]] = field(default_factory=list)

    def kept(self, rows: list[Row]) -> list[Row]:
        return [row for row in rows if row["customer_id"] not in self.erased]

    def column(self, table: str, name: str) -> list[str]:
        done = self.platform.run(self.platform.python, "-c", LIST_IDS, table, name, "")
        assert done.returncode == 0, done.stderr
        return done.stdout.split()


@pytest.fixture(scope="module")
def shop(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Installation]:
    new_folder = tmp_path_factory.mktemp
    folder, extras = new_folder("soak"), "kafka,llm,postgres,redis"
    python = create_environment(folder / "env", f"{LOCKED} '{wheel}[{extras}]'")
    with ExitStack() as stack:
        storage = stack.enter_context(storage_server(new_folder("minio"), kind=MinioServer))
        kafka = stack.enter_context(kafka_server(new_folder("kafka")))
        settings = storage.environment | {
            "TMPDIR": stack.enter_context(tempfile.TemporaryDirectory(prefix="tmp-")),
            "TONDO_STORAGE_URL": f"{storage.bucket('company')}/tondo",
            "TONDO_STATE_URL": stack.enter_context(postgres_server()).database("tondo"),
            "TONDO_ONLINE_STORE": "redis",
            "TONDO_ONLINE_REDIS_URL": stack.enter_context(redis_server(new_folder("redis"))).url,
            "TONDO_STREAM_LOG": "kafka",
            "TONDO_STREAM_KAFKA_SERVERS": kafka.servers,
            "TONDO_LAKE_MAINTAIN_S": str(DAY_S),
            # Ray's log monitor keeps files open up to this limit, which must be reached early.
            "RAY_LOG_MONITOR_MAX_OPEN_FILES": "10",
            "TONDO_CONTROL_KEEP_LOGS_S": str(7 * DAY_S),
        }
        empty = stack.enter_context(installed(folder, python, **settings))
        write_project(folder / "shop")
        environment = {**empty.environment, "TONDO_SERVING_REPLICAS": "2"}
        yield replace(empty, folder=folder / "shop", environment=environment)


@pytest.fixture(scope="module")
def month(shop: Installation) -> Month:
    month = open_shop(shop)
    write_schedules(shop.folder, DAY_S)
    folders = [Path(shop.environment[name]) for name in ("TMPDIR", "TONDO_RAY_TEMP_DIR")]
    with month.clients.sending(), sampling(shop, [*folders, shop.home / "run"]) as month.samples:
        shop.tondo("apply", ".", "--yes")
        start, length = time.monotonic(), DAYS * DAY_S
        kills = zip(range(KILL_EVERY_S // 2, length, KILL_EVERY_S), itertools.cycle(VICTIMS))
        agenda = [(day * DAY_S, do_daily_work, day) for day in range(1, DAYS + 1)]
        agenda += [(second, crash, victim) for second, victim in kills]
        for second, action, argument in sorted(agenda, key=lambda entry: entry[0]):
            threading.Event().wait(start + second - time.monotonic())
            print(f"{time.monotonic() - start:5.0f} s: {action.__name__} {argument}", flush=True)
            try:
                action(month, argument)
            except Exception as error:  # the month is too long to end or repeat for this
                month.errors.append(f"{action.__name__} {argument}: {error!r}")
                print(month.errors[-1], flush=True)
        month.alerts = list(shop.api.alerts())  # before the silent stream rightly raises one
    return month


def open_shop(shop: Installation) -> Month:
    """Loads the history, and serves a first version and the gateway."""
    random, history = Random("history"), {}
    shop.tondo("apply", ".", "--yes")
    for source in ("orders", "vouchers"):
        rows = history[source] = [new_event(random, CUSTOMERS, HISTORY_S) for _ in range(30_000)]
        shop.tondo("features", "ingest", source, write_rows(shop.home.parent / "old.csv", rows))
    shop.tondo("features", "derive", "refunds")
    shop.tondo("train", "shop.returns", "--local", "--promote")
    shop.tondo("features", "materialize", "buying", "saving", "refunded")
    shop.tondo("up")
    shop.tondo("llm", "start")
    shop.tondo("wait", "Deployment/returns", "--for", "Steady", "--timeout", str(PATIENCE_S))
    clients = Clients(shop, shop.tondo("llm", "keys", "create", "app", "--project", "shop").strip())
    assert [name for name in VICTIMS if not shop.pids(name)] == []
    clients.orders += history["orders"]
    return Month(shop, clients, history["vouchers"], datetime.now(UTC))


def do_daily_work(month: Month, day: int) -> None:
    """Does what a cron job would. Each week, five customers leave, and are erased a day later."""
    shop, clients, random = month.platform, month.clients, Random(day)
    folder = shop.home.parent
    rows = [new_event(random, clients.customers, DAY_S) for _ in range(200)]
    shop.tondo("features", "ingest", "vouchers", write_rows(folder / f"day-{day}.csv", rows))
    month.vouchers += rows
    shop.tondo("backup", str(folder / "backups"), "--keep", "7")
    if day % 7 == 1:
        clients.customers = clients.customers[5:]
    elif day % 7 == 2:
        gone = CUSTOMERS[len(month.erased) : -len(clients.customers)]
        keys = write_rows(folder / "gone.csv", [{"customer_id": each} for each in gone])
        if day < DAYS:  # an erasure leaves no earlier prediction to check
            shop.tondo("features", "erase", "customer", "--keys", keys, "--yes", "--no-wait")
            month.erased += gone


def crash(month: Month, victim: str) -> None:
    shop = month.platform
    before = wait_until(lambda: shop.pids(victim), PATIENCE_S, f"{victim} runs")
    kill(min(before))
    assert_eventually(lambda: shop.pids(victim) - before, PATIENCE_S, f"{victim} is replaced")


@pytest.fixture(autouse=True)
def show_figures(capsys: pytest.CaptureFixture[str]) -> Iterator[None]:
    """Shows what a test printed even if it passes, because the manual publishes these figures."""
    yield
    figures = capsys.readouterr().out
    with capsys.disabled():
        print(f"\n{figures}", end="")


def test_the_platform_kept_working(month: Month) -> None:
    clients, api = month.clients, month.platform.api
    print(dict(clients.results), "versions:", clients.versions, "degraded:", clients.degraded)
    assert month.errors == []
    assert all(clients.failed_share(route) < 0.02 for route in clients.results)
    assert len(clients.versions) > (DAYS - 1) // 7
    assert {erasure["state"] for erasure in month.platform.data("features", "erasures")} == {"done"}
    processes = {name: each for name, each in running(month.platform).items() if "/" not in name}
    assert {desired == actual for desired, actual in processes.values()} == {True}, processes
    calls = clients.results["completions"]
    print("gateway:", costs := list(api.llm_costs()))
    assert calls[200] <= sum(row["requests"] for row in costs) <= calls.total()
    month.platform.tondo("audit", "verify")


def test_no_alert_is_false(month: Month) -> None:
    for alert in month.alerts:
        print(alert["kind"], alert["resource"], alert["since"], alert["ended"], alert["text"])
    justified = BUDGET_ALERTS if month.clients.failed_share("predict") > 0.001 else set()
    alerts = [alert for alert in month.alerts if not alert.get("notice")]
    assert {alert["kind"] for alert in alerts if alert["ended"] is None} <= justified
    # Before the traffic began, the stream was rightly stale.
    alerts = [each for each in alerts if datetime.fromisoformat(each["since"]) > month.start]
    assert {alert["kind"] for alert in alerts} <= OUTAGE_ALERTS | BUDGET_ALERTS
    assert [alert["text"] for alert in alerts if "eras" in alert["text"]] == []


def test_nothing_keeps_growing(month: Month) -> None:
    """Judges each process by the last three periods that it lived through, if there are three."""
    growing = {}
    for (measure, owner), levels in baselines(month.samples, 6).items():
        if any(levels) and (measure != "processes" or owner == "all"):
            print(f"| {measure} | {owner} | {' | '.join(map(str, levels))} |")
        last = [level for level in levels if level][-3:]
        if len(last) == 3 and last[-1] > 1.05 * min(last) + SLACK[measure]:
            growing[measure, owner] = levels
    assert growing == {}


def test_served_features_equal_the_clients_own_sums(month: Month) -> None:
    """Only the schedules bring the last rows online."""
    orders, expected = month.kept(month.clients.orders), Counter()
    refunds = [order for order in orders if order["returned"]]
    views = {"buying": orders, "saving": month.kept(month.vouchers), "refunded": refunds}
    for view, rows in views.items():
        for row in sorted(rows, key=lambda row: row["time"]):
            expected[row["customer_id"], f"{view}__count"] += 1
            expected[row["customer_id"], f"{view}__total"] += row["cents"]
            expected[row["customer_id"], f"{view}__last"] = row["cents"]
    names = {name for _, name in expected}

    def differences() -> dict[tuple[str, str], Any]:
        body = {"rows": [{"entities": {"customer_id": each}} for each in CUSTOMERS]}
        with month.platform.client() as client:
            rows = client.post("/v1/features/totals", json=body).raise_for_status().json()["rows"]
        return {
            (customer, name): (row["values"][name], expected[customer, name])
            for customer, row in zip(CUSTOMERS, rows, strict=True)
            for name in names
            if (row["values"][name] or 0) != expected[customer, name]
        }

    with suppress(AssertionError):
        assert_eventually(lambda: not differences(), PATIENCE_S, "the schedules have caught up")
    assert differences() == {}


def test_every_acknowledged_event_is_in_the_lake(month: Month) -> None:
    expected = {order["id"] for order in month.kept(month.clients.orders)}
    print(f"{len(expected):,} orders")
    assert_eventually(lambda: expected <= {*month.column("lake.orders", "id")}, 180, "all are in")
    assert {*month.column("lake.orders", "id")} == expected


def test_logged_features_equal_recomputed_ones(month: Month) -> None:
    print(check := month.platform.data("features", "check", "risk"))
    assert check["mismatches"] == 0 < check["values"]
