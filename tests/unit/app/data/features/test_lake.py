"""The lake on the command line: corrected days, tables as they were, and what is kept of them."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

from tests.conftest import Tondo
from tests.unit.conftest import create_table
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import make
from tondo.app.data.features.service.lake import list_tables, maintain, referenced_snapshots
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.times import format_time
from tondo.features.definitions.library import Library, resolve
from tondo.features.durations import DAY
from tondo.features.errors import NotFound
from tondo.features.offline.training_set import (
    build_training_set,
    create_local_join,
    load_training_set,
    rebuild_training_set,
)
from tondo.features.online.materialize import materialize
from tondo.features.testing import ManualClock

HEADER = "card,amount,paid_at\n"
DAY_ONE = "a,1.0,2013-01-01T00:00:00Z\na,3.0,2013-01-01T01:00:00Z\n"


@pytest.fixture
def paid(tondo: Tondo, shop: Path) -> Tondo:
    """The shop with two payments of one day, and a spine that asks on the next."""
    tondo("apply", shop, "--yes")
    Path("paid.csv").write_text(HEADER + DAY_ONE)
    Path("spine.csv").write_text("card,event_time\na,2013-01-01T01:30:00Z\n")
    assert tondo("features", "ingest", "payments", "paid.csv").code == 0
    return tondo


def joined(tondo: Tondo, *more: str) -> Any:
    """The one row of a join, and what was said about it."""
    spine = ("--spine", "spine.csv", "--features", "spending:*", "--out", "out.csv", "-o", "json")
    ran = tondo("features", "join", *spine, *more)
    assert ran.code == 0, ran.err
    return Path("out.csv").read_text().splitlines()[1], ran.data


def test_a_corrected_day_and_the_table_before_it(paid: Tondo) -> None:
    """A day is replaced by a file; a join can still read the lake as it was before."""
    first, told = joined(paid)
    assert (first.endswith("Z,2,2"), told["asOf"]) == (True, None)
    moment = format_time(time.time_ns() // 1_000)
    Path("right.csv").write_text(HEADER + "a,8.0,2013-01-01T01:00:00Z\n")
    done = paid("features", "ingest", "payments", "right.csv", "--replace", "2013-01-01")
    assert (done.code, done.out) == (0, "1 row into lake.payments, replacing 2\n")
    assert joined(paid)[0].endswith("Z,8,1")
    before, told = joined(paid, "--as-of", moment)
    assert (before, told["asOf"]) == (first, moment)
    assert joined(paid, "--as-of", "2013-01-01")[0].endswith("Z,,0")
    listed = paid("lake", "list", "-o", "json").data
    assert [(t["table"], t["rows"], t["snapshots"]) for t in listed] == [("lake.payments", 1, 2)]
    kinds = [s["kind"] for s in paid("lake", "history", "lake.payments", "-o", "json").data]
    assert kinds == ["replace", "append"]


def test_invalid_commands_fail_with_a_hint(paid: Tondo) -> None:
    """Wrong ranges, times and tables are told with a hint, and change nothing."""
    replace = "features ingest payments paid.csv --replace"
    for arguments, code in (
        (f"{replace} yesterday", 2),
        (f"{replace} 2013-01-02T00:00Z/2013-01-01T00:00Z", 2),
        (f"{replace} 2013-01-01 --stream", 2),
        (f"{replace} 2013-01-02", 1),
        ("features join --spine s.csv --features spending:* --out o.csv --as-of 2013-01-01T00", 2),
        ("lake history lake.paymints", 1),
        ("lake maintain lake.paymints", 1),
    ):
        ran = paid(*arguments.split())
        assert (ran.code, ran.out, "Hint: " in ran.err) == (code, "", True), arguments
    assert paid("lake", "list", "-o", "json").data[0]["rows"] == 2


def test_lake_maintenance(paid: Tondo) -> None:
    """Small files become one; a trial only says what would be done."""
    for number in range(3):
        Path("more.csv").write_text(HEADER + f"a,{number},2013-01-02T00:00:00Z\n")
        assert paid("features", "ingest", "payments", "more.csv").code == 0
    (trial,) = paid("lake", "maintain", "--dry-run", "-o", "json").data
    assert (trial["table"], trial["snapshots"]) == ("lake.payments", 0)
    assert paid("lake", "list", "-o", "json").data[0]["files"] == 4
    (done,) = paid("lake", "maintain", "lake.payments", "-o", "json").data
    assert (done["compacted"], done["into"], done["busy"]) == (4, 1, "")
    (table,) = paid("lake", "list", "-o", "json").data
    assert (table["files"], table["rows"]) == (1, 5)


def later(platform: Platform, micros: int) -> Platform:
    """The same installation at another time."""
    return replace(platform, clock=ManualClock(platform.clock.now() + micros))


def test_predictions_expire_with_project_retention(paid: Tondo, shop: Path) -> None:
    """Also those of versions with other features; the logs of other projects stay."""
    platform, now = open_platform(), time.time_ns() // 1_000
    family = make("ModelFamily", "shop.m", {"service": "s"}, project="shop")
    other = make("ModelFamily", "other.m", {"service": "s"}, project="other")
    kept = make("Project", "shop", {"keep_predictions": "30d"}, project="shop")
    with platform.catalog_writer("test") as catalog:
        known = catalog.find("Project", "shop")
        version = known.version if known else 0
        catalog.write([Put(family, 0), Put(other, 0), Put(kept, version)])
    names = ["lake.predictions_shop_m", "lake.predictions_shop_m_v0123abcd"]
    names.append("lake.predictions_other_m")
    lake, times = platform.lake(), pa.array([now - 40 * DAY, now - DAY], pa.timestamp("us", "UTC"))
    for name in names:
        create_table(lake, name, pa.table({"logged_at": times}))
    maintain(platform, platform.library(), None, False, lambda *_: None)
    assert [lake.scan(name).num_rows for name in names] == [1, 1, 2]


def test_snapshots_in_use_are_retained(paid: Tondo, shop: Path, tmp_path: Path) -> None:
    """A training set can be made again after years, and a version's tail be read; then they go."""
    platform = open_platform()
    library = platform.library()
    plan, lake, now = resolve(library, "spending:*"), platform.lake(), platform.clock.now()
    spine = pa.table({"card": ["a"], "event_time": pa.array([now], pa.timestamp("us", "UTC"))})
    made = build_training_set(plan, lake, spine, platform.home.training_sets)
    (first,) = made.snapshots.values()
    Path("more.csv").write_text(HEADER + "a,5.0,2013-01-02T00:00:00Z\n")
    assert paid("features", "ingest", "payments", "more.csv").code == 0
    tail = materialize(library.view("spending"), lake, platform.online(), now, now=now).version
    Path("most.csv").write_text(HEADER + "a,6.0,2013-01-02T00:00:00Z\n")
    assert paid("features", "ingest", "payments", "most.csv").code == 0
    assert referenced_snapshots(platform) == {first, tail.snapshot}
    for days in (1_000, 1_100):
        maintain(later(platform, days * DAY), Library(), None, False, lambda *_: None)
    assert list_tables(platform)[0]["snapshots"] == 3
    out = tmp_path / "again.parquet"
    assert (
        rebuild_training_set(load_training_set(made.folder), out, create_local_join(lake)).rows == 1
    )
    moved = Path(made.folder).rename(tmp_path / "moved")
    maintain(later(platform, 1_104 * DAY), Library(), None, False, lambda *_: None)
    with pytest.raises(NotFound, match=r"cannot be rebuilt: table lake\.payments has no snapshot"):
        rebuild_training_set(load_training_set(moved), out, create_local_join(lake))
