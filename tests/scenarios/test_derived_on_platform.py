"""Derived tables on a running platform: schedules, the control API and erasure."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.app.derived_shop import KEY, LEAK, DerivedShop, revenue, write_project
from tests.support.app.installation import Installation, assert_eventually, installed
from tondo.app.errors import BadInput

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(1500)]
HOLD_CPUS = """
from tondo.app.installation.cluster import connect
from tondo.app.installation.compose import open_platform

ray = connect(open_platform().cluster())
bundle = {"CPU": int(ray.available_resources()["CPU"]) - 1}
assert ray.util.placement_group([bundle], lifetime="detached").wait(60)
"""
DERIVE_WITHOUT_READING = """
import ray.data  # before Tondo has set Ray's variables, as in a notebook
import duckdb, pyarrow.parquet, tondo

del duckdb.connect, pyarrow.parquet.ParquetFile
assert tondo.open().derive("orders")["check"] == "passed"
"""
RAY_DATA = """
def sum_lines(group):
    return group.tail(1).assign(ts=group["ts"].max(), price=group["price"].sum())

def to_orders(lines):
    return lines.groupby("order_id").map_groups(sum_lines, batch_format="pandas")

orders = f.Source(
    "orders", table="lake.orders", event_time="ts", derived=f.RayData(to_orders, inputs=[lines])
)
checkout ="""


def test_jobs_derive_refresh_and_erase(tmp_path: Path) -> None:
    """The error of a job reaches a remote caller with its type and its example row."""
    shop = DerivedShop(
        tmp_path,
        Schedule_d="source: sales, new_data: true",
        Schedule_m="view: selling, new_data: true",
    )
    with installed(tmp_path, TONDO_HTTP_API="on", TONDO_SERVING_REPLICAS="1") as platform:
        platform.tondo("up")

        def last_result(name: str) -> object:
            with shop.platform.catalog() as catalog:
                return catalog.get("Schedule", name).status.detail.get("lastResult")

        assert_eventually(lambda: last_result("d"), 600, "the scheduled derivation")
        assert last_result("d") == "Succeeded", platform.tondo("why", "Schedule/d")
        assert_eventually(lambda: last_result("m"), 300, "the scheduled materialization")
        assert shop.online() == revenue(shop.lines)
        platform.tondo("features", "erase", "customer", "--key", f"customer_id={KEY}", "--yes")
        assert shop.online() == revenue(shop.lines, without=KEY)
        platform.api.apply(write_project(shop.folder, LEAK, ("checkout =", RAY_DATA)))
        with pytest.raises(BadInput, match=r"(?s)sees the future.*total="):
            platform.api.derive("sales")
        _check_ray_data_with_one_free_cpu(shop, platform)


def _check_ray_data_with_one_free_cpu(shop: DerivedShop, platform: Installation) -> None:
    holder = platform.run(platform.python, "-c", HOLD_CPUS)
    assert holder.returncode == 0, holder.stderr
    caller = platform.run(platform.python, "-c", DERIVE_WITHOUT_READING)
    assert caller.returncode == 0, caller.stderr
    orders = shop.platform.lake().scan("lake.orders").to_pylist()
    assert len(orders) == 18
    assert revenue(orders) == revenue(shop.lines, without=KEY)
