"""An installation with a fraud model, and a month of its prediction log.

Payments arrive in a stream of four partitions, so almost every request has a new position. Disputes
are loaded from files. Both views are materialized daily. The logged features come from an ordinary
join, in which an event is available once the online store has it.
"""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.app.client.local import local_store
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.serving.replay.service.scoring import load_version
from tondo.features.batch.queries import Ints
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import DAY, SECOND
from tondo.features.offline.join import join_local
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN, source_table_spec
from tondo.serving.inputs.plan import request_shape
from tondo.serving.models.model import RespondingVersion
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.records import build_batch_origin

FAMILY, DEPLOYMENT, SERVICE, TREES = "bank.fraud", "fraud", "risk", 100
EVENTS_PER_REQUEST = 5
_LOG_DAYS, _PARTITIONS, _FILE_ROWS = 30, 4, 250_000
LOG_START = 19_723 * DAY
_END = LOG_START + _LOG_DAYS * DAY
_START = _END - EVENTS_PER_REQUEST * _LOG_DAYS * DAY
_TIME = pa.timestamp("us", "UTC")
_PROJECT_FILES = {
    "project.yaml": """
{apiVersion: tondo/v1, kind: Project, metadata: {name: bank}}
---
{apiVersion: tondo/v1, kind: Deployment, metadata: {name: fraud},
 spec: {family: bank.fraud, version: 1}}
""",
    "definitions.py": """
import tondo.features as f

columns = {"card": str, "merchant": int, "amount": float, "fraud": bool}
columns |= {"at": "time", "known": "time", "stored": "time"}
options = {"event_time": "at", "available_at": "known", "schema": columns}
payments = f.Source("payments", table="lake.payments", stream="payments", partitions=4, **options)
disputes = f.Source("disputes", table="lake.disputes", **options)
reviews = f.Source("reviews", table="lake.reviews", **options)
amount = f.col("amount")
statistics = {"count": f.count(), "sum": f.sum(amount), "max": f.max(amount)}
features = {f"{n}_{d}d": s.over(f.days(d)) for n, s in statistics.items() for d in (1, 7, 30)}
features |= {"mean": f.mean(amount), "stddev": f.stddev(amount), "last": f.last(amount)}
card, merchant = f.Entity("card", key="card"), f.Entity("merchant", key="merchant", type=int)
spending = f.FeatureView("spending", entity=card, source=payments, features=features)
disputed = f.FeatureView("disputed", entity=merchant, source=disputes, features=features)
payment = f.RequestView("payment", request={"amount": float}, features={"amount": amount})
risk = f.FeatureService("risk", [spending, disputed, payment])
""",
    "models/fraud/model.py": f"""
from tondo.features import days
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    "bank.fraud", "risk", Spine("lake.reviews", time="at", label="fraud"),
    RollingSplit(train=days(70), validate=days(20), test=days(31)),
    parameters={{"max_depth": 6, "eta": 0.02}}, rounds={TREES}, early_stopping={TREES},
)
""",
}


def open_installation(folder: Path) -> Platform:
    """Opens the installation that ``PaymentLog`` created in a folder."""
    return Platform(load_settings(environ={"TONDO_HOME": str(folder / "home")}))


class PaymentLog:
    """Creates the history for about ``requests`` payments a month, and trains two versions."""

    def __init__(self, folder: Path, requests: int, seed: int) -> None:
        self._folder, self._requests, self._rng = folder, requests, np.random.default_rng(seed)
        self._platform = open_installation(folder)
        for name, text in _PROJECT_FILES.items():
            (folder / "bank" / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / "bank" / name).write_text(text)
        store = local_store(self._platform)
        store.apply(folder / "bank")
        self.month = self.generate(requests)
        history = self.generate((EVENTS_PER_REQUEST - 1) * requests, _START, LOG_START)
        payments = pa.concat_tables([history, self.month])
        partitions = self._rng.integers(0, _PARTITIONS, len(payments))
        offsets = np.zeros(len(payments), dtype=np.int64)
        self._stream_times = [_times(payments)[partitions == n] for n in range(_PARTITIONS)]
        for partition, times in enumerate(self._stream_times):
            offsets[partitions == partition] = np.arange(len(times))
        self._load(
            "payments", payments, SECOND, {PARTITION_COLUMN: partitions, OFFSET_COLUMN: offsets}
        )
        self._load("disputes", payments.filter(payments["fraud"]), DAY, {})
        self._load("reviews", payments[::50], DAY, {})
        for version in (1, 2):
            store.train(FAMILY, local=True, min_child_weight=version)

    def generate(self, size: int, start: int = LOG_START, end: int = _END) -> pa.Table:
        """Generates payments in order of time. Some cards and merchants are much busier."""
        rng = self._rng
        cards = (rng.random(size) ** 2 * self._requests / 10).astype(np.int64)
        merchants = (rng.random(size) ** 2 * self._requests / 100).astype(np.int64)
        surprise = rng.normal(size=size)
        return pa.table(
            {
                "card": _concat("card-", cards),
                "merchant": merchants,
                "amount": np.exp(2 + cards % 3 + surprise / 2).round(2),
                "fraud": rng.logistic(size=size) < 2 * surprise + merchants % 3 - 4.5,
                "at": pa.array(np.sort(rng.integers(start, end, size)), _TIME),
            }
        )

    def append(self, requests: pa.Table) -> None:
        """Logs the predictions of version 1 for payments."""
        lake, path = self._platform.lake(), self._folder / "served.parquet"
        _, package = load_version(self._platform, FAMILY, 1)
        join_local(_as_stored(package.plan), lake, requests, path, time_column="at")
        with closing(package.open_runtime()) as runtime, pq.ParquetFile(path) as file:
            for rows in map(pa.table, file.iter_batches(_FILE_ROWS)):
                scores = runtime.predict(package.prepare_table(rows))
                log = self._to_log(rows.append_column("prediction", [scores]), package.plan)
                LakePredictions(lake).append(table_name(FAMILY), log, self._rng.bytes(16).hex())

    def _load(self, name: str, rows: pa.Table, interval: int, positions: dict[str, Ints]) -> None:
        """Writes events that the online store receives at the end of each ``interval``."""
        spec, lake = source_table_spec(self._platform.library().source(name)), self._platform.lake()
        columns = {
            **{column: rows[column] for column in rows.column_names},
            "known": rows["at"],
            "stored": (_times(rows) // interval + 1) * interval - 1,
            **dict.fromkeys((PARTITION_COLUMN, OFFSET_COLUMN), pa.nulls(len(rows))),
            **positions,
        }
        table = pa.table(columns).select(spec.schema.names).cast(spec.schema)
        lake.create(spec)
        for start in range(0, len(table), 2 * _FILE_ROWS):
            lake.append(spec.name, table.slice(start, 2 * _FILE_ROWS))

    def _to_log(self, rows: pa.Table, plan: ServicePlan) -> pa.Table:
        times, size = _times(rows), len(rows)
        tail = _concat('{"version":', (times - _START) // DAY, ',"cut":', times // DAY * DAY)
        heads = (each.searchsorted(times // SECOND * SECOND) for each in self._stream_times)
        offsets = _concat(*heads, separator=",")
        constants = {
            "row": 0,
            "service": SERVICE,
            "family": FAMILY,
            "version": 1,
            "arm": "champion",
            "degradation": 0,
            "states": ["value"] * len(plan.outputs),
            "substitutes": ["none"] * len(plan.outputs),
        }
        columns = {
            **{name: rows[name] for name in rows.column_names},
            **{name: pa.repeat(value, size) for name, value in constants.items()},
            "request_id": _concat("request-", self._rng.integers(0, 1 << 62, size)),
            "logged_at": rows["at"],
            "latency_us": self._rng.integers(100, 900, size),
            "entities": _concat('{"card":"', rows["card"], '","merchant":', rows["merchant"], "}"),
            "request": _concat('{"amount":', rows["amount"], "}"),
            "positions": _concat(
                _concat('{"spending":', tail, ',"offsets":[', offsets, "]},"),
                _concat('"disputed":', tail, ',"offsets":[]}}'),
            ),
        }
        schema = build_batch_origin(RespondingVersion(FAMILY, 1), request_shape(plan)).schema
        return pa.table(columns).select(schema.names).cast(schema)


def _as_stored(plan: ServicePlan) -> ServicePlan:
    views = (
        replace(
            each, view=replace(each.view, source=replace(each.view.source, available_at="stored"))
        )
        for each in plan.views
    )
    return replace(plan, views=tuple(views))


def _times(rows: pa.Table) -> Ints:
    return np.asarray(rows["at"].cast(pa.int64()))


def _concat(*parts: Any, separator: str = "") -> pa.Array:
    return pc.binary_join_element_wise(*(pc.cast(part, pa.string()) for part in parts), separator)
