"""Scheduled predictions and partitioned models on a running platform, used from another machine."""

from __future__ import annotations

import time
from pathlib import Path

import pandas as pd
import pytest

from tests.support.app.installation import Installation, assert_eventually, installed
from tests.support.app.nightly_shop import FAMILY, HISTORY, NIGHTLY, NightlyShop, write_project
from tondo.features.durations import DAY, MINUTE

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(1500)]
STEP = """
import os

import pyarrow.parquet as pq

import tondo

def export(due):
    pq.write_table(tondo.open().read_table("lake.scores"), {path!r} + ".part")
    os.replace({path!r} + ".part", {path!r})
"""
SCHEDULES = {
    "Schedule_visits": "source: visits, new_data: true",
    "Schedule_nightly": NIGHTLY.replace("0 2", "* *"),
    "Schedule_export": "run: steps.py:export, after: [nightly]",
}
SERVING = {
    "Deployment_returns": f"family: {FAMILY}, version: 2, model: returns",
    "Deployment_first": f"family: {FAMILY}, version: 1, model: first",
    "Chain_both": "parts: [{name: a, model: first}, "
    "{name: b, model: returns, when: {amount: [50, 100]}}]",
}


def test_jobs_score_each_row_once_and_a_chain_equals_its_batch(tmp_path: Path) -> None:
    shop = NightlyShop(tmp_path, start=time.time_ns() // 1_000 - HISTORY * DAY - 2 * MINUTE)
    (shop.folder / "steps.py").write_text(STEP.format(path=str(exported := tmp_path / "exported")))
    with installed(tmp_path, TONDO_HTTP_API="on", TONDO_SERVING_REPLICAS="1") as platform:
        platform.tondo("up")
        platform.api.apply(write_project(shop.folder, **SCHEDULES))
        _kill_job(platform, "predict")
        assert_eventually(exported.exists, 600, "the function after the prediction")
        orders = shop.table("lake.orders")
        assert sorted(shop.table().order_id) == sorted(orders.order_id)
        assert len(pd.read_parquet(exported)) == len(orders)
        assert platform.api.write_predictions(FAMILY, "lake.orders", "lake.scores")["rows"] == 0

        platform.api.apply(write_project(shop.folder))
        run = platform.api.train(FAMILY, partition_by="customer_id", min_rows=2, promote=False)
        assert len(platform.api.partitions(run)) == 20
        platform.api.materialize("browsing")
        platform.api.apply(write_project(shop.folder, **SERVING))
        _check_chain(platform, orders[-20:])


def _kill_job(platform: Installation, kind: str) -> None:
    def driver() -> int | None:
        for job in platform.jobs():
            if (job["submission_id"] or "").startswith(kind) and job["status"] == "RUNNING":
                return next((p for p in platform.processes() if "backfill" in p.cmdline()), None)
        return None

    assert_eventually(driver, 300, f"a running job of the kind {kind}").kill()


def _check_chain(platform: Installation, orders: pd.DataFrame) -> None:
    for name in ("returns", "first"):
        platform.tondo("wait", f"Deployment/{name}", "--for", "Ready")
    rows = orders[["customer_id", "amount"]].assign(event_time=pd.Timestamp.now("UTC"))
    served = [
        platform.api.predict(
            "both", {"customer_id": row.customer_id}, request={"amount": row.amount}
        )
        for row in rows.itertuples()
    ]
    offline = platform.api.predict_rows("both", rows)["prediction"].to_pylist()
    assert [each["predictions"][0] for each in served] == offline
