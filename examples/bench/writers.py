"""Benchmarks the writers that limit the throughput of a platform (events) or node (predictions).

The event writer validates and appends events received over HTTP. The prediction writer converts the
replicas' logs to columnar format and commits them to the lake. Both run in this process on
temporary data.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

import orjson

from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.data.streams.service.event_intake import EventIntake
from tondo.app.installation.compose import Platform
from tondo.app.times import format_time
from tondo.examples.bench.models import OVERCOMMIT_FACTOR, MultiModelReplica
from tondo.examples.bench.report import Json, build_report, measure, resolve_size
from tondo.examples.bench.synthetic_features import flights_plan, request_rows
from tondo.examples.bench.synthetic_payments import SEED, SOURCE, PaymentGenerator
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.system.clock import SystemClock
from tondo.serving.prediction_logs.buffer import BufferedLog
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.spool import SpoolCommitter, SpoolSink

RECORD_COUNT, BATCH_SIZE = 50_000, 100


@dataclass(frozen=True, slots=True)
class WriteCost:
    """The CPU time (µs) and storage (bytes) per record written."""

    cpu_us: float
    bytes: float


def run(platform: Platform, size: int | None = None) -> Json:
    """Writes ``size`` events and ``size`` predictions. Raises BadInput for fewer than 1,000."""
    count = resolve_size(size, RECORD_COUNT, 1_000)
    with TemporaryDirectory(prefix="tondo-bench-") as folder:
        events = _measure_event_writes(_create_installation(platform, Path(folder) / "home"), count)
        unbatched_cost = _measure_event_writes(
            _create_installation(platform, Path(folder) / "alone"), count // BATCH_SIZE, 1
        )
        prediction_cost = _measure_prediction_writes(Path(folder), count)
    return build_report(
        "writers",
        seed=SEED,
        baseline="sending events without batching",
        values={
            "events": count,
            "event_cpu_us": round(events.cpu_us, 2),
            "event_alone_cpu_us": round(unbatched_cost.cpu_us, 1),
            "event_bytes": round(events.bytes),
            "predictions": count,
            "prediction_cpu_us": round(prediction_cost.cpu_us, 2),
            "prediction_bytes": round(prediction_cost.bytes),
        },
        ratios={"event_cpu_vs_alone": events.cpu_us / unbatched_cost.cpu_us},
        packages=("pyarrow", "pyiceberg"),
    )


def _create_installation(platform: Platform, home: Path) -> Platform:
    """Creates an installation with one streaming source and an embedded log."""
    stream = platform.settings.stream.model_copy(update={"log": "embedded"})
    settings = platform.settings.model_copy(update={"home": home, "stream": stream})
    installation = Platform(settings)
    with installation.catalog_writer("tondo bench") as catalog:
        catalog.write([Put(resource_from_definition(SOURCE), 0)])
    return installation


def _measure_event_writes(
    platform: Platform, count: int, batch_size: int = BATCH_SIZE
) -> WriteCost:
    payments = PaymentGenerator(SystemClock(), BATCH_SIZE).rows(count)
    rows = [row | {"at": format_time(row["at"])} for row in payments]
    bodies = [
        orjson.dumps(rows[start : start + batch_size]) for start in range(0, count, batch_size)
    ]
    intake = EventIntake(platform)
    intake.push(SOURCE.name, bodies[0], lines=False)
    usage = measure(lambda: [intake.push(SOURCE.name, body, lines=False) for body in bodies])[1]
    size = sum(file.stat().st_size for file in platform.home.log.rglob("*") if file.is_file())
    return WriteCost(1e6 * usage.cpu_s / count, size / (count + batch_size))


def _measure_prediction_writes(folder: Path, count: int) -> WriteCost:
    spool, log = folder / "spool", BufferedLog(SpoolSink(folder / "spool"))
    replica = MultiModelReplica(folder, OVERCOMMIT_FACTOR, log)  # only one model fits in memory
    replica.start()
    rows = request_rows(flights_plan(), count)

    async def predict() -> None:
        for row in rows:
            await replica.predict("model-0", orjson.dumps({"entities": row}))

    asyncio.run(predict())
    replica.slots.close()
    log.close()
    lake = folder / "lake"
    lake.mkdir()
    table = LakePredictions(IcebergLake(lake, SystemClock()))
    usage = measure(SpoolCommitter(spool, table).commit)[1]
    size = sum(file.stat().st_size for file in lake.rglob("*.parquet"))
    return WriteCost(1e6 * usage.cpu_s / count, size / count)
