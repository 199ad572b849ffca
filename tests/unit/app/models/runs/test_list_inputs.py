"""Models with lists as inputs: batch and online predictions agree, and drift covers each item."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.training.learnable_flights import START
from tests.unit.conftest import create_table, times
from tondo.app.data.features.service.online import materialize
from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.monitoring.quality.service.drift import check_drift
from tondo.features.durations import DAY, MINUTE
from tondo.features.testing import ManualClock
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.loader import ReplicaLoader

pytestmark = pytest.mark.usefixtures("no_plots")

ROWS = 2_000
NOW = START + ROWS * MINUTE
AMOUNTS = np.random.default_rng(2).uniform(0, 20, ROWS) + 5 * (np.arange(ROWS) >= ROWS - 400)
"""The amounts of one payment a minute, by five cards in turn; the last ones are larger."""
DEFINITIONS = """
from tondo.features import Entity, FeatureService, FeatureView, RequestView, Source, col, last

payments = Source("payments", table="lake.payments", event_time="paid_at")
spending = FeatureView("spending", entity=Entity("card", key="card"), source=payments,
    features={
        "last_3": last(col("amount"), k=3),
        "vector": last(col("vector")),
        "shop": last(col("shop")),
    })
basket = RequestView("basket", request={"prices": list[float]}, features={"prices": col("prices")})
fraud = FeatureService("fraud", [spending, basket])
"""
MODEL = """
from tondo.training.canvas import Spine
from tests.support.training.learnable_flights import flights_model

SPINE = Spine("lake.asked", time="asked_at", label="fraud")
MODEL = flights_model(family="shop.fraud", service="fraud", spine=SPINE, rounds=20)
"""
MONITOR = """
apiVersion: tondo/v1
kind: Monitor
metadata: {name: watch}
spec: {family: shop.fraud, columns: ["spending:last_3"], min_rows: 100}
"""


@pytest.fixture
def platform(tondo: Any, shop: Path) -> Platform:
    """A champion that recognizes fraud by the second-to-last payment."""
    (shop / "definitions.py").write_text(DEFINITIONS)
    (shop / "models" / "fraud" / "model.py").write_text(MODEL)
    (shop / "monitor.yaml").write_text(MONITOR)
    minutes = np.arange(ROWS)
    cards = [f"c{minute % 5}" for minute in minutes]
    before = np.append(np.zeros(5), AMOUNTS)[:ROWS]
    fraud = np.where(before > 10, "yes", "no")
    vectors = pa.array(np.eye(5, 4)[minutes % 5].tolist(), pa.list_(pa.float32()))
    payments = {
        "card": cards,
        "amount": AMOUNTS,
        "vector": vectors,
        "shop": [f"s{minute}" for minute in minutes],
        "paid_at": times(START + MINUTE * minutes),
    }
    # Asked right after each payment, so that the one before it is the second in the list.
    prices = [[1.5] * (minute % 3) for minute in minutes]
    asked_at = times(START + MINUTE * (minutes + 1))
    asked = {"card": cards, "prices": prices, "fraud": fraud, "asked_at": asked_at}
    made = Platform(load_settings(None), ManualClock(NOW + DAY))
    create_table(made.lake(), "lake.payments", pa.table(payments))
    create_table(made.lake(), "lake.asked", pa.table(asked))
    assert tondo("apply", shop, "--yes").code == 0
    ran = tondo("train", "shop.fraud", "--local", "--promote")
    assert ran.code == 0, ran.err
    assert ran.out.count("spending:shop (timestamps, maps") == 1
    return made


def test_lists_are_inputs_everywhere(platform: Platform, tondo: Any, tmp_path: Path) -> None:
    """Batch and online scores agree, drift compares items, and omitted features are listed."""
    shown = tondo("models", "show", "shop.fraud")
    assert "left_out: spending:shop (timestamps, maps, " in shown.out
    version = tondo("models", "show", "shop.fraud", "-o", "json").data
    assert version["primary"] > 0.95

    rows = [{"card": f"c{number}", "prices": [2.0] * (number % 3)} for number in range(6)]
    spine = pa.Table.from_pylist(rows).append_column("event_time", times([NOW] * 6))
    pq.write_table(spine, tmp_path / "rows.parquet")
    out = tmp_path / "out.parquet"
    asked = ("--spine", tmp_path / "rows.parquet", "--out", out)
    assert tondo("models", "predict", "shop.fraud", *asked).code == 0
    materialize(platform, platform.library().view("spending"), NOW, lambda *_: None)
    reads, path = platform.online(), platform.artifacts().path(version["digest"])
    loader = ReplicaLoader(reads, reads, platform.clock, cache_us=0, shared_us=0)
    online = loader.model(DesiredModel("fraud", 1, str(path), version["digest"]))
    scores = online.score(rows, NOW).predictions
    assert scores == pq.read_table(out).column("prediction").to_pylist()
    assert [score > 0.5 for score in scores[:5]] == (AMOUNTS[-10:-5] > 10).tolist()
    lengths = {"spending__last_3": 3, "spending__vector": 4, "basket__prices": 2}
    names = [f"{name}[{item}]" for name, length in lengths.items() for item in range(length)]
    assert online.columns == tuple(names)
    with pytest.raises(BadInput, match=r"'basket__prices' has 3 items, but the maximum .* was 2"):
        online.score([{"card": "c1", "prices": [1.0, 2.0, 3.0]}], NOW)

    window = (NOW - 380 * MINUTE, NOW)
    drifted = check_drift(platform, "watch", window, lambda *_: None).evidence.drifted
    assert sorted(drifted) == names[:3]
