"""``new_data`` and derived tables follow the changes of an external table."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from deltalake import DeltaTable

from tests.conftest import Tondo
from tests.support.app.external_shop import ExternalShop
from tondo.app.client.local import local_store
from tondo.app.data.features.service.derived_state import behind_reason
from tondo.app.installation.compose import open_platform
from tondo.app.installation.jobs.outcomes import JobOutcome
from tondo.app.models.automation.service.backlogs import Backlogs
from tondo.app.models.automation.service.external_changes import ExternalChanges
from tondo.app.models.automation.service.refresh_schedules import DERIVED_TABLES, RefreshScheduler
from tondo.app.monitoring.alerts.service.automation_alerts import refresh_alerts
from tondo.features import Iceberg, Source
from tondo.features.durations import HOUR, MINUTE, SECOND
from tondo.features.errors import Unavailable
from tondo.features.testing import ManualClock

pytestmark = pytest.mark.thorough


class Loop:
    """The control loop's schedulers. Tables are derived at once, and views only noted."""

    def __init__(self, shop: ExternalShop) -> None:
        self.clock = ManualClock(shop.platform.clock.now())
        self.platform = replace(shop.platform, clock=self.clock)
        self.restart()

    def restart(self) -> None:
        self.external = ExternalChanges(self.platform, wait=5 * MINUTE)

    def start(self, name: str, *flags: str) -> bool:
        self.started.append(name)
        if name == "baskets":
            local_store(self.platform).derive(name, skip_check=True)
        return True

    def outcome(self, name: str) -> JobOutcome:
        return JobOutcome("")

    def tick(self, later: int = 2 * MINUTE) -> list[str]:
        self.started: list[str] = []
        self.clock.advance(later)
        with self.platform.catalog_writer("a test") as catalog:
            backlogs = Backlogs(self.platform, catalog, self.external)
            RefreshScheduler(catalog, self.clock, self, backlogs.for_source, DERIVED_TABLES)()
            RefreshScheduler(catalog, self.clock, self, backlogs.for_view)()
            self.alerts = str([*refresh_alerts(catalog, "materialization", self.clock.now())])
        return self.started


@pytest.mark.parametrize("has_stream", [False, True])
def test_only_changed_rows_start_runs(tondo: Tondo, tmp_path: Path, has_stream: bool) -> None:
    shop = ExternalShop(
        tmp_path,
        has_stream,
        Schedule_d="source: baskets, new_data: true",
        Schedule_m="view: by_store, new_data: true",
    )
    loop, both = Loop(shop), ["baskets", "by_store"]
    assert [loop.tick(), loop.tick()] == [both, []]
    shop.load(range(6, 7))
    assert [loop.tick(SECOND), loop.tick(), loop.tick()] == [[], both, []]
    assert DeltaTable(shop.table).optimize.compact()["numFilesRemoved"]
    loop.restart()
    assert loop.tick() == []
    DeltaTable(shop.table).delete("customer_id = 'ada'")
    loop.restart()
    assert [loop.tick(), loop.tick()] == [both, []]


def test_a_failed_check_is_reported_and_cron_still_runs(tondo: Tondo, tmp_path: Path) -> None:
    shop = ExternalShop(tmp_path, Schedule_m="view: by_store, new_data: true, cron: 0 0 * * *")
    loop = Loop(shop)
    assert [loop.tick(-loop.clock.now() % (24 * HOUR) + HOUR), loop.tick()] == [["by_store"], []]
    moved = shop.table.rename(tmp_path / "moved")
    assert loop.tick() == loop.tick(HOUR) == []
    for text in (loop.alerts, tondo("why", "Schedule/m").out):
        assert "could not be checked for new data" in text
    assert loop.tick(22 * HOUR) == ["by_store"]
    moved.rename(shop.table)
    loop.tick(HOUR)
    assert loop.alerts == "[]"


def test_a_table_that_hangs_does_not_block_the_caller(tondo: Tondo, tmp_path: Path) -> None:
    os.mkfifo(pipe := tmp_path / "v1.metadata.json")  # opening it waits for a writer
    source = Source("s", at=Iceberg(pipe), event_time="ts", schema={"ts": "time"})
    clock = ManualClock(HOUR)
    external = ExternalChanges(replace(open_platform(), clock=clock))
    try:
        assert external.changed_at(source) is None
        clock.advance(10 * MINUTE)
        with pytest.raises(Unavailable, match="did not finish within"):
            external.changed_at(source)
    finally:
        pipe.write_bytes(b"")


def test_a_derived_table_recomputes_only_the_changed_day(tondo: Tondo, tmp_path: Path) -> None:
    """After a compaction, it opens no data file."""
    shop = ExternalShop(tmp_path)
    shop.load(range(6, 60))

    def derive() -> Any:
        return shop.store.derive("baskets", skip_check=True)

    derive()
    DeltaTable(shop.table).update({"price": "0.0"}, predicate="order_id = 'ada/3'")
    assert derive()["days"] == 1
    lake, source = shop.platform.lake(), shop.platform.library().source("baskets")
    total = sum(line["price"] for line in shop.lines if line["order_id"] != "ada/3")
    assert sum(lake.scan("lake.baskets")["total"].to_pylist()) == total
    assert DeltaTable(shop.table).optimize.compact()["numFilesRemoved"]
    for path in shop.table.glob("*.parquet"):
        path.write_bytes(b"unreadable")
    assert behind_reason(lake, source, shop.platform.clock.now()) == ""
    assert derive()["mode"] == "unchanged"
