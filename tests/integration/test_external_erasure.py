"""An erased entity does not come back from a table that Tondo cannot rewrite."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from deltalake import DeltaTable

from tests.conftest import Tondo
from tests.support.app.derived_shop import KEY, LATER, order_lines, revenue
from tests.support.app.external_shop import ExternalShop
from tondo.features.definitions.library import resolve
from tondo.features.offline.events import open_event_table
from tondo.features.offline.table_scans import scan_source
from tondo.features.offline.training_set import build_training_set

pytestmark = pytest.mark.thorough
SPINE = pa.table({"store_id": ["s0", "s1"], "event_time": [LATER] * 2})


def erase(tondo: Tondo, key: str = KEY) -> Any:
    command = "features", "erase", "customer", "--key", f"customer_id={key}", "--yes"
    result = tondo(*command, "-o", "json")
    assert result.out, result.err
    return result.data


def joined_revenue(shop: ExternalShop) -> dict[str, float]:
    platform = shop.platform
    plan = resolve(platform.library(), "by_store:revenue")
    rows = build_training_set(plan, platform.lake(), SPINE, platform.home.training_sets).table()
    return {row["store_id"]: row["by_store__revenue"] for row in rows.to_pylist()}


@pytest.mark.parametrize("has_stream", [False, True])
def test_no_read_brings_the_rows_back(tondo: Tondo, tmp_path: Path, has_stream: bool) -> None:
    shop = ExternalShop(tmp_path, has_stream)
    # With a stream, the table's newest rows need not count yet.
    shop.append([order_lines(range(9, 10))[-1] | {"price": 0.0}])
    shop.store.materialize("by_store")
    shop.store.derive("baskets", skip_check=True)
    assert shop.served_revenue() == joined_revenue(shop) == revenue(shop.lines)
    proof, count = erase(tondo), sum(line["customer_id"] == KEY for line in shop.lines)
    (left,) = proof["left"]  # so the search of the home has not found the key
    assert left.startswith(f"{shop.table} has {count} matching rows")
    assert (proof["complete"], proof["searched"]["done"]) == (False, True)
    assert shop.served_revenue() == joined_revenue(shop) == revenue(shop.lines, without=KEY)
    shop.load(range(6, 7))
    for full in (False, True):
        shop.store.materialize("by_store", full=full)
        assert shop.served_revenue() == revenue(shop.lines, without=KEY)
    shop.store.derive("baskets", skip_check=True)
    lake, source = shop.platform.lake(), shop.platform.library().source("lines")
    total = sum(revenue(shop.lines, without=KEY).values())
    assert sum(lake.scan("lake.baskets")["total"].to_pylist()) == total
    scan = scan_source(source, lake, open_event_table(source, lake).latest(), ["price"])
    assert sum(pa.concat_tables(scan.tables())["price"].to_pylist()) == total


def test_a_streamed_event_stays_erased_when_the_table_gets_it(tondo: Tondo, tmp_path: Path) -> None:
    shop, now = ExternalShop(tmp_path, has_stream=True), datetime.now(UTC)
    shop.store.materialize("by_store")
    events = [shop.lines[-1] | {"customer_id": name, "ts": now} for name in ("dora", "eve")]
    shop.store.ingest("lines", events, stream=True)
    lake, source = shop.platform.lake(), shop.platform.library().source("lines")
    assert lake.describe("lake.lines").rows == 2
    assert erase(tondo, "dora")["left"] == []
    shop.append(events)
    for table in (open_event_table(each, lake) for each in (source, source.external_part)):
        customers = table.scan(table.latest(), ["customer_id"])["customer_id"].to_pylist()
        assert ("dora" in customers, "eve" in customers) == (False, True)


def test_a_table_is_listed_once_after_it_got_a_stream(tondo: Tondo, tmp_path: Path) -> None:
    shop = ExternalShop(tmp_path)
    shop.apply(('table="lake.lines"', f'at=f.Delta("{shop.table}"), stream="lines"'))
    (place,) = (each for each in erase(tondo)["places"] if each["kind"] == "external table")
    assert place["rows"] == sum(line["customer_id"] == KEY for line in shop.lines)


def test_rows_that_were_deleted_first_leave_the_counts_of_others(
    tondo: Tondo, tmp_path: Path
) -> None:
    """The key's later events count again."""
    shop = ExternalShop(tmp_path)
    shop.store.materialize("by_store")
    DeltaTable(shop.table).delete(f"customer_id = '{KEY}'")
    shop.lines = [line for line in shop.lines if line["customer_id"] != KEY]
    assert erase(tondo)["left"] == []
    assert shop.served_revenue() == revenue(shop.lines)
    shop.append([shop.lines[0] | {"customer_id": KEY, "ts": datetime.now(UTC)}])
    shop.store.materialize("by_store")
    assert shop.served_revenue() == revenue(shop.lines)


def test_an_earlier_backup_hides_rows_that_reach_the_table_later(
    tondo: Tondo, tmp_path: Path
) -> None:
    shop = ExternalShop(tmp_path)
    assert tondo("backup", tmp_path / "backups").code == 0
    assert erase(tondo, "dora")["left"] == []
    shop.append([shop.lines[0] | {"customer_id": "dora"}])
    assert tondo("restore", tmp_path / "backups").code == 0
    assert joined_revenue(shop) == revenue(shop.lines, without="dora")
