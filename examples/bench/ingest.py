"""Measures the speed and memory use of file ingestion against plain pyarrow.

The baseline rewrites a valid Parquet file with the same compression, without sorting, hashing or
committing. ``checks_share`` is the fraction of ingestion time spent validating types and
timestamps. Peak memory for a large file is compared with peak memory for one million rows.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator
from itertools import chain
from pathlib import Path
from statistics import median

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.csv as csv
import pyarrow.parquet as pq

from tondo.app.installation.compose import Platform
from tondo.examples.bench.report import (
    Json,
    build_report,
    measure,
    resolve_size,
    run_in_new_process,
)
from tondo.features import Source
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import RowValidator, ingest
from tondo.features.offline.memory import MemoryLake
from tondo.features.reading.batching import BATCH_ROWS
from tondo.features.reading.files import list_data_files
from tondo.features.reading.table import TypedRows
from tondo.features.system.clock import SystemClock

SEED = 2013
ROW_COUNT, MILLION = 10_000_000, 1_000_000
ROUNDS, PROCESS_COUNT = 7, 3
"""The number of timing runs and memory runs. The report contains the medians."""
_PART_ROWS = 250_000
_SECOND = 1_000_000
_SOURCE = Source(
    "payments",
    table="lake.payments",
    event_time="paid_at",
    schema={
        "payment": int,
        "card": str,
        "shop": str,
        "amount": float,
        "refund": bool,
        "paid_at": "time",
    },
)


def run(platform: Platform, size: int | None = None) -> Json:
    """Runs the ingestion benchmark with ``size`` rows in the large file.

    The memory ratio is null unless ``size`` exceeds one million. Raises BadInput if ``size`` is
    less than 1,000.
    """
    rows = resolve_size(size, ROW_COUNT, 1_000, "rows")
    small_rows = min(rows, MILLION)
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as folder:
        file = write_payments(Path(folder, "few.parquet"), small_rows)
        rounds = [_run_round(file) for _ in range(ROUNDS)]
        seconds_by_format = {
            "csv": _seconds(_ingest, _convert_to_csv(file)),
            "ndjson": _seconds(_ingest, _convert_to_ndjson(file)),
        }
        memory, large_file_memory = _peak_memory(file), None
        if rows > small_rows:
            large_file_memory = _peak_memory(write_payments(Path(folder, "many.parquet"), rows))
    seconds = {part: median(timings[part] for timings in rounds) for part in rounds[0]}
    time_ratios = [timings["ingest"] / timings["pyarrow"] for timings in rounds]
    check_fractions = [
        (timings["checked"] - timings["read"]) / timings["ingest"] for timings in rounds
    ]
    return build_report(
        "ingest",
        seed=SEED,
        baseline="reading and rewriting the same file with pyarrow",
        values={
            "rows": rows,
            "rows_per_s_parquet": round(small_rows / seconds["ingest"]),
            **{
                f"rows_per_s_{kind}": round(small_rows / secs)
                for kind, secs in seconds_by_format.items()
            },
            **{f"{part}_seconds": round(secs, 3) for part, secs in seconds.items()},
            "time_vs_pyarrow_by_round": [round(ratio, 3) for ratio in time_ratios],
            "checks_share_by_round": [round(ratio, 3) for ratio in check_fractions],
            "peak_memory_bytes": large_file_memory,
            "million_rows_peak_memory_bytes": memory,
        },
        ratios={
            "time_vs_pyarrow": median(time_ratios),
            "checks_share": median(check_fractions),
            "peak_memory_vs_million_rows": None
            if large_file_memory is None
            else large_file_memory / memory,
        },
        packages=("numpy", "pyarrow", "pyiceberg"),
    )


def write_payments(path: Path, rows: int) -> Path:
    """Writes ``rows`` synthetic payments to a Parquet file, sorted by arrival time."""
    rng = np.random.default_rng(SEED)
    parts = (
        _generate_payments(rng, start, min(_PART_ROWS, rows - start))
        for start in range(0, rows, _PART_ROWS)
    )
    return _write_parquet(path, parts)


def _generate_payments(rng: np.random.Generator, start: int, rows: int) -> pa.Table:
    """Generates one payment per second, each arriving up to a minute late."""
    row_numbers = np.arange(start, start + rows)
    paid_at = row_numbers * _SECOND - rng.integers(0, 60 * _SECOND, rows)
    return pa.table(
        {
            "payment": row_numbers,
            "card": pa.array(rng.integers(0, 100_000, rows)).cast(pa.string()),
            "shop": pa.array(rng.integers(0, 500, rows)).cast(pa.string()),
            "amount": rng.lognormal(3, 1, rows).round(2),
            "refund": rng.random(rows) < 0.02,
            "paid_at": pa.array(paid_at, pa.timestamp("us", "UTC")),
        }
    )


def _write_parquet(path: Path, parts: Iterator[pa.Table]) -> Path:
    first_part = next(parts)
    with pq.ParquetWriter(path, first_part.schema, compression="zstd") as file:
        for part in chain([first_part], parts):
            file.write_table(part)
    return path


def _convert_to_csv(file: Path) -> Path:
    path = file.with_suffix(".csv")
    csv.write_csv(pq.read_table(file), path)
    return path


def _convert_to_ndjson(file: Path) -> Path:
    path = file.with_suffix(".ndjson")
    with path.open("wb") as lines:
        for batch in _read_batches(file):
            lines.writelines(
                orjson.dumps(row, option=orjson.OPT_APPEND_NEWLINE) for row in batch.to_pylist()
            )
    return path


def _run_round(file: Path) -> dict[str, float]:
    """Times each part once. Interleaving the parts spreads background load evenly."""
    steps = {
        "ingest": _ingest,
        "pyarrow": _copy_with_pyarrow,
        "checked": _read_and_validate,
        "read": _read_file,
    }
    return {name: _seconds(step, file) for name, step in steps.items()}


def _seconds(step: Callable[[Path], None], file: Path) -> float:
    return measure(lambda: step(file))[1].seconds


def _ingest(file: Path) -> None:
    with tempfile.TemporaryDirectory(dir=file.parent) as folder:
        ingest(IcebergLake(folder), _SOURCE, [file])


def _copy_with_pyarrow(file: Path) -> None:
    with tempfile.TemporaryDirectory(dir=file.parent) as folder:
        _write_parquet(Path(folder, file.name), _read_batches(file))


def _read_and_validate(file: Path) -> None:
    (data,), validator = (
        list_data_files([file]),
        RowValidator.for_lake(MemoryLake(), _SOURCE, (), SystemClock().now()),
    )
    for rows in TypedRows.from_file(data, _SOURCE.columns, _SOURCE.format).tables():
        validator.accept(rows, file.name)


def _read_file(file: Path) -> None:
    for _ in _read_batches(file):
        pass


def _read_batches(file: Path) -> Iterator[pa.Table]:
    """Reads the file with plain pyarrow, using ingestion's batch size and options."""
    with pq.ParquetFile(file, pre_buffer=False) as reader:
        for batch in reader.iter_batches(BATCH_ROWS):
            yield pa.Table.from_batches([batch])


def _peak_memory(file: Path) -> float:
    """Returns the median memory growth (bytes) from ingesting a file in a fresh process."""
    return median(run_in_new_process(_measure_memory_growth, file) for _ in range(PROCESS_COUNT))


def _measure_memory_growth(file: Path) -> int:
    return measure(lambda: _ingest(file))[1].added_memory_bytes
