"""The leak check on Ray Data functions, with its comparisons running as Ray tasks."""

from __future__ import annotations

import time
import uuid
from datetime import datetime
from typing import Any

import numpy as np
import pytest

import tondo.features as f
from tests.support.features.leak_shop import CLICKS, Shape, Shop

pytestmark = pytest.mark.thorough


def centered(clicks: Any) -> Any:
    mean = clicks.mean("amount")
    return clicks.map(lambda row: {**row, "x": row["amount"] - mean})


def sum_baskets(clicks: Any, stamp: str) -> Any:
    def aggregate(rows: Any) -> Any:
        return rows.groupby("basket").agg(ts=("ts", stamp), x=("amount", "sum")).reset_index()

    return clicks.repartition(1).map_batches(aggregate, batch_format="pandas", batch_size=None)


def basket_at_first_line(clicks: Any) -> Any:
    return sum_baskets(clicks, "min")


def basket_at_last_line(clicks: Any) -> Any:
    return sum_baskets(clicks, "max")


def embeddings(clicks: Any) -> Any:
    def embed(rows: Any) -> Any:
        tokens = np.sin(np.outer(rows["amount"], np.arange(64))).astype(np.float32)
        weights = np.random.default_rng(0).normal(size=(64, 8)).astype(np.float32)
        # As on a GPU, the order of the additions depends on the size of the batch.
        order = np.random.default_rng(len(rows)).permutation(64)
        return rows.assign(x=(tokens[:, order] @ weights[order]).tolist())

    return clicks.map_batches(embed, batch_format="pandas", batch_size=64)


def clock_and_uuid(clicks: Any) -> Any:
    return clicks.map(lambda row: {**row, "basket": str(uuid.uuid4()), "x": time.time()})


def leak_beside_uuid(clicks: Any) -> Any:
    return centered(clicks).map(lambda row: {**row, "basket": str(uuid.uuid4())})


ERRORS = {
    centered: "sees the future in column 'x'",
    basket_at_first_line: "sees the future in column 'x'",
    leak_beside_uuid: "sees the future in column 'x'",
    clock_and_uuid: "not deterministic: running it again changes columns 'basket', 'x'",
    basket_at_last_line: "",
    embeddings: "",
}


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Shop:
    shape = Shape(seed=1, baskets=300, customers=40, days=5, share=0.02)
    return Shop(tmp_path_factory.mktemp("shop")).generate(shape)


@pytest.mark.usefixtures("ray_session")
@pytest.mark.parametrize("function", ERRORS)
def test_each_function_gets_the_right_verdict(shop: Shop, function: Any) -> None:
    from tondo.features.on_ray.derived import RayCluster

    source = f.Source(
        function.__name__,
        table=f"lake.{function.__name__}",
        event_time="ts",
        schema={
            "basket": str,
            "ts": datetime,
            "x": list[float] if function is embeddings else float,
        },
        derived=f.RayData(function, inputs=[CLICKS]),
    )
    shop.assert_verdict(source, ERRORS[function], cluster=RayCluster())
