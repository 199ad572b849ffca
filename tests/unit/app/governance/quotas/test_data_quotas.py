"""``rows_per_day`` and ``stored_gb`` apply to every way in which data enters a project."""

from __future__ import annotations

import pickle
import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any

import orjson
import pyarrow as pa
import pytest

from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.resources import make, resource_from_definition
from tondo.app.data.features.service.ingest import ingest_source
from tondo.app.data.streams.service.event_intake import EventIntake
from tondo.app.data.streams.service.processors import open_local_processors
from tondo.app.errors import Conflict, TondoError, Unavailable
from tondo.app.governance.quotas.service.data_usage import (
    UsageMeter,
    data_usage_by_project,
    quota_pinned_snapshots,
)
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.installation.table_owners import TABLE_PROJECT_KEY
from tondo.features import Expect, Source, col
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import Condition, TableSpec
from tondo.features.offline.tables.maintenance import Retention, plan_retention
from tondo.features.testing import ManualClock
from tondo.serving.errors import OverQuota
from tondo.serving.web.problem import error_headers, error_status

NOW, AT = 1_800_000_000_000_000, "2027-01-15T00:00:00Z"
SCHEMA = {"id": str, "at": "time"}
TAPS = Source(
    "taps",
    table="lake.taps",
    stream="taps",
    event_time="at",
    event_id="id",
    partitions=2,
    schema=SCHEMA,
)
ORDERS = Source("orders", table="lake.orders", event_time="at", event_id="id", schema=SCHEMA)
OTHER = replace(TAPS, name="other", table="lake.other", stream="other")


class Shop:
    """A project with a streamed source and another one, beside a project without a quota."""

    def __init__(self, folder: Path) -> None:
        self.clock, self.folder, self._ids = ManualClock(NOW), folder, count()
        settings = load_settings().model_copy(update={"home": folder / "home"})
        self.platform = Platform(settings, clock=self.clock)
        self.intake = EventIntake(self.platform)
        self.apply(TAPS, ORDERS)
        self.apply(OTHER, project="garden")

    def apply(self, *definitions: Any, project: str = "shop") -> None:
        """Adds definitions to a project."""
        self.write(
            *(Put(replace(resource_from_definition(d), project=project), 0) for d in definitions)
        )

    def write(self, *changes: Put | Delete) -> None:
        """Changes the catalog."""
        with self.platform.catalog_writer("a test") as catalog:
            catalog.write(list(changes))

    def limit(self, **limits: float) -> None:
        """Sets the quota of the shop."""
        with self.platform.catalog() as catalog:
            stored = catalog.find("Quota", "teams")
        quota = make("Quota", "teams", {"given": "shop", **limits})
        self.write(Put(quota, stored.version if stored else 0))

    def push(self, rows: int, source: str = "taps") -> None:
        """Sends new events in one request."""
        events = [{"id": str(next(self._ids)), "at": AT} for _ in range(rows)]
        self.intake.push(source, orjson.dumps(events), False)

    def file(self, rows: int) -> Path:
        """A file with new rows."""
        path = self.folder / f"{next(self._ids)}.csv"
        path.write_text("id,at\n" + "".join(f"{next(self._ids)},{AT}\n" for _ in range(rows)))
        return path

    def ingest(self, source: str, file: Path, **options: Any) -> dict[str, Any]:
        """Loads a file."""
        self.release_logs()
        library = self.platform.library()
        return ingest_source(
            self.platform, library, source, [file], advance=lambda *_: None, **options
        )

    def land(self) -> None:
        """Does what the stream's workers do."""
        for processor, end in open_local_processors(self.platform, TAPS):
            processor.catch_up(end, 0)
            processor.land()

    def release_logs(self) -> None:
        """Lets others append."""
        self.intake.let_go()
        self.intake.let_go()

    def restart(self) -> None:
        """Replaces the event writer."""
        self.release_logs()
        self.intake = EventIntake(self.platform)

    def used(self) -> tuple[int, int]:
        """The rows of the last day, and the stored bytes."""
        with closing(UsageMeter(self.platform)) as meter:
            usage = meter.measure("shop")
            return usage.rows, usage.bytes


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    """The project, without a quota."""
    made = Shop(tmp_path)
    yield made
    made.release_logs()


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.thorough)])
def test_every_row_counts_once_whichever_way_it_came(shop: Shop, seed: int) -> None:
    """Compared with a list of what was accepted, across landings, restarts and days."""
    chance, accepted, refused = random.Random(seed), list[tuple[int, int]](), 0
    ways = [
        *[shop.push] * 4,
        lambda rows: shop.ingest("orders", shop.file(rows)),
        lambda rows: shop.ingest("taps", shop.file(rows)),
        lambda rows: shop.ingest("taps", shop.file(rows), stream=True),
    ]
    shop.limit(rows_per_day=30)
    for way in chance.sample(ways * 3, 3 * len(ways)):
        shop.clock.advance(chance.choice([10 * SECOND, HOUR, 9 * HOUR]))
        chance.choice([shop.land, shop.restart, shop.release_logs, shop.release_logs])()
        now, rows = shop.clock.now(), chance.randint(1, 15)
        used = sum(some for at, some in accepted if at >= now - DAY)
        assert shop.used()[0] == used
        if used + rows <= 30:
            way(rows)
            accepted.append((now, rows))
        else:
            with pytest.raises((Conflict, OverQuota), match=f"received {used} of 30 rows"):
                way(rows)
            refused += 1
    assert accepted and refused  # noqa: PT018


def test_retry_after_says_when_the_batch_fits(shop: Shop) -> None:
    """To the minute, and also after the error has travelled between processes."""
    shop.limit(rows_per_day=10)
    for rows in (2, 3, 5):
        shop.push(rows)
        shop.clock.advance(HOUR)
    with pytest.raises(OverQuota) as caught:
        shop.push(4)
    error = pickle.loads(pickle.dumps(caught.value))
    wait_s = int(dict(error_headers(error))[b"retry-after"])
    assert error_status(error)[0] == 429
    assert 22 * HOUR < wait_s * SECOND <= 22 * HOUR + MINUTE
    shop.clock.advance(wait_s * SECOND - MINUTE)
    with pytest.raises(OverQuota):
        shop.push(4)
    shop.clock.advance(MINUTE)
    shop.push(4)


@pytest.mark.parametrize(
    ("limits", "status"),
    [({"rows_per_day": 4}, 413), ({"rows_per_day": 0}, 409), ({"stored_gb": 0}, 409)],
)
def test_a_batch_that_never_fits_is_not_told_to_wait(
    shop: Shop, limits: dict[str, float], status: int
) -> None:
    """None of it is appended, other projects continue, and a higher quota applies at once."""
    shop.limit(**limits)
    with pytest.raises(TondoError, match="Quota/teams") as caught:
        shop.push(5)
    assert (error_status(caught.value)[0], error_headers(caught.value)) == (status, ())
    assert shop.used() == (0, 0)
    shop.push(5, "other")
    shop.limit(rows_per_day=5)
    shop.push(5)


def test_concurrent_requests_fill_the_quota_exactly(shop: Shop) -> None:
    """Without any time passing, so without another measurement."""
    shop.limit(rows_per_day=30)

    def push(_: int) -> None:
        with suppress(OverQuota):
            shop.push(3)

    with ThreadPoolExecutor(8) as clients:
        list(clients.map(push, range(24)))
    assert shop.used()[0] == 30


def test_events_are_limited_while_the_lake_is_down(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, caplog: Any
) -> None:
    """By the last measurement. Without one, the answer is 503."""
    shop.limit(rows_per_day=4)
    shop.push(2)

    def down(meter: UsageMeter, project: str) -> None:
        raise Unavailable("the lake does not respond")

    monkeypatch.setattr(UsageMeter, "measure", down)
    shop.clock.advance(MINUTE)
    shop.push(2)
    with pytest.raises(OverQuota):
        shop.push(1)
    shop.restart()
    with pytest.raises(Unavailable, match="cannot check the quota"):
        shop.push(1)


def test_events_take_space_before_and_after_they_land(shop: Shop) -> None:
    """First their size in the log counts, and then only that in the lake."""
    shop.limit(stored_gb=0.00002)
    shop.push(1_000)
    shop.restart()
    with pytest.raises(OverQuota, match="GB in the lake"):
        shop.push(1)
    shop.land()
    in_lake = shop.platform.lake().describe("lake.taps").bytes
    assert shop.used() == (1_000, in_lake)
    shop.limit(stored_gb=in_lake / 2e9)
    shop.restart()
    with pytest.raises(Conflict, match="Retrying will not help"):
        shop.push(1)


@pytest.mark.parametrize("limits", [{"rows_per_day": 4}, {"stored_gb": 1e-7}])
@pytest.mark.parametrize("stream", [False, True])
def test_a_file_that_does_not_fit_is_refused_whole(
    shop: Shop, limits: dict[str, float], stream: bool
) -> None:
    """Also if the project has nothing yet."""
    shop.limit(**limits)
    with pytest.raises(Conflict, match="Quota/teams"):
        shop.ingest("taps", shop.file(5), stream=stream)
    assert shop.used() == (0, 0)


def test_rows_that_add_nothing_are_free(shop: Shop) -> None:
    """The same file again, and known rows in another file."""
    shop.limit(rows_per_day=6)
    first = shop.file(5)
    shop.ingest("orders", first)
    longer = shop.folder / "longer.csv"
    longer.write_text(f"{first.read_text()}new,{AT}\n")
    assert shop.ingest("orders", longer)["rows"] == 1
    assert shop.ingest("orders", first)["nothingToDo"]


def test_rejected_rows_count(shop: Shop) -> None:
    """As rejected events do."""
    shop.limit(rows_per_day=5)
    first, second = shop.file(3), shop.file(3)
    for file in (first, second):
        file.write_text(file.read_text().replace(AT, "", 2))
    assert shop.ingest("orders", first)["rows"] == 1
    with pytest.raises(Conflict, match=r"received 3 of 5 rows.* 3 more"):
        shop.ingest("orders", second)


def test_replacing_rows_counts_the_new_rows_and_the_old_files(shop: Shop) -> None:
    """The bytes are compared with the files on disk."""
    shop.limit(rows_per_day=10)
    for rows in (4, 2, 3):
        shop.ingest("orders", shop.file(rows), span=(0, NOW))
    on_disk = sum(file.stat().st_size for file in shop.platform.home.root.rglob("*.parquet"))
    assert shop.used() == (9, on_disk)
    with pytest.raises(Conflict, match="; 2 more would exceed the quota"):
        shop.ingest("orders", shop.file(2), span=(0, NOW))
    shop.limit(stored_gb=on_disk / 1e9)
    with pytest.raises(Conflict) as refused:
        shop.ingest("orders", shop.file(1), span=(0, NOW))
    assert "until their snapshots expire" in refused.value.hint


def test_removing_rows_frees_their_space_at_once(shop: Shop) -> None:
    """This is what ``keep=`` does, and what a refusal recommends."""
    shop.ingest("orders", shop.file(4))
    shop.platform.lake().replace("lake.orders", [Condition("at", "<", NOW)], [])
    assert shop.used() == (4, 0)


def test_deleting_a_source_frees_nothing(shop: Shop) -> None:
    """Its table and its log remain."""
    shop.ingest("orders", shop.file(5))
    shop.push(2)
    before = shop.used()
    shop.write(Delete("Source", "orders", 1), Delete("Source", "taps", 1))
    assert shop.used() == before
    assert before[0] == 7


def test_predictions_take_space(shop: Shop) -> None:
    """Those of batches count as rows too; a log does not."""
    lake, rows = shop.platform.lake(), pa.table({"prediction": [0.5, 0.1]})
    chain = make(
        "Chain", "both", {"parts": [{"name": n, "model": n} for n in "ab"]}, project="shop"
    )
    shop.write(Put(chain, 0))
    for name, project in (("scores", "shop"), ("theirs", "garden"), ("predictions_both", "")):
        lake.create(TableSpec(f"lake.{name}", rows.schema))
        lake.append(f"lake.{name}", rows, summary={TABLE_PROJECT_KEY: project} if project else {})
    assert shop.used() == (2, 2 * lake.describe("lake.scores").bytes)


def test_the_usage_is_shown_for_quotas_that_limit_it(shop: Shop) -> None:
    """And only for their projects."""
    shop.push(3)
    rows, other = (make("Quota", "q", {"given": "shop", n: 9}) for n in ("rows_per_day", "views"))
    assert {p: u["rowsPerDay"] for p, u in data_usage_by_project(shop.platform, rows).items()} == {
        "shop": 3
    }
    assert data_usage_by_project(shop.platform, other) == {}


def test_a_kept_row_that_fails_an_expectation_counts_once(shop: Shop) -> None:
    """It is also among the dead letters."""
    checked = replace(ORDERS, name="checked", table="lake.checked")
    shop.apply(replace(checked, expect=Expect({"never": col("id") == "none"}, keep=True)))
    shop.limit(rows_per_day=3)
    assert shop.ingest("checked", shop.file(3))["rows"] == 3
    assert shop.platform.lake().describe("lake.checked_dead_letters").rows == 3
    assert shop.used()[0] == 3


def test_concurrent_loads_cannot_exceed_the_quota_together(shop: Shop) -> None:
    """Each of them would fit alone."""
    shop.limit(rows_per_day=5)

    def load(file: Path) -> None:
        with suppress(Conflict):
            shop.ingest("orders", file)

    with ThreadPoolExecutor(3) as clients:
        list(clients.map(load, [shop.file(3) for _ in range(3)]))
    assert shop.used()[0] == 3


def test_loads_count_for_a_day_even_if_snapshots_expire_sooner(shop: Shop) -> None:
    """Maintenance keeps the snapshots that the count needs, and only for that long."""
    settings = shop.platform.settings
    lake = settings.lake.model_copy(update={"snapshots_h": 1, "days": 0})
    platform = Platform(settings.model_copy(update={"lake": lake}), clock=shop.clock)
    shop.limit(rows_per_day=30)
    for rows in (2, 3, 4):
        shop.ingest("orders", shop.file(rows))
        shop.clock.advance(HOUR)
    for wait, rows, kept in ((HOUR, 9, 3), (DAY, 0, 0)):
        shop.clock.advance(wait)
        assert len(quota_pinned_snapshots(platform)) == kept
        verdict = plan_retention(
            platform.lake().history("lake.orders"),
            Retention(HOUR, 0),
            quota_pinned_snapshots(platform),
            shop.clock.now(),
        )
        platform.lake().retain("lake.orders", verdict, 0)
        assert shop.used()[0] == rows


def test_a_measurement_reads_only_the_tables_that_changed(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also in a new meter, as each command has. A damaged cache is ignored."""
    for name in ("orders", "taps"):
        shop.ingest(name, shop.file(2))
    shop.used()
    shop.ingest("taps", shop.file(1))
    read, footprint = list[str](), IcebergLake.footprint
    monkeypatch.setattr(
        IcebergLake, "footprint", lambda *call: read.append(call[1]) or footprint(*call)
    )
    assert (shop.used()[0], read) == (5, ["lake.taps"])
    (shop.platform.home.run / "footprints/lake.orders.json").write_text("{")
    assert (shop.used()[0], read) == (5, ["lake.taps", "lake.orders"])
