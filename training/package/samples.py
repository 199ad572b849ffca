"""Reads and writes the sample rows of a package: service outputs with their expected scores."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import DamagedData
from tondo.features.values.dtypes import to_arrow
from tondo.training.package.arrays import Floats

PREDICTION_COLUMN = "prediction"
SAMPLES_FILE = "samples.arrow"


def write_samples(folder: Path, outputs: pa.Table, scores: Floats) -> None:
    """Writes a package's sample rows, with their scores in a ``prediction`` column."""
    kind = pa.float64() if scores.ndim == 1 else pa.list_(pa.float64(), scores.shape[1])
    table = outputs.append_column(PREDICTION_COLUMN, pa.array(scores.tolist(), kind))
    with (
        pa.OSFile(str(folder / SAMPLES_FILE), "wb") as file,
        pa.ipc.new_file(file, table.schema) as writer,
    ):
        writer.write_table(table)


def read_samples(folder: Path) -> pa.Table:
    """Reads a package's sample rows. Raises DamagedData if the file is unreadable."""
    try:
        with pa.OSFile(str(folder / SAMPLES_FILE), "rb") as file:
            return pa.ipc.open_file(file).read_all()
    except (pa.ArrowInvalid, OSError) as error:
        raise DamagedData(f"cannot read the package's sample rows: {error}") from error


def recorded_scores(samples: pa.Table) -> Floats:
    """Returns the samples' recorded scores in the runtime's output shape."""
    return np.array(samples.column(PREDICTION_COLUMN).to_pylist(), dtype=np.float64)


def select_outputs(plan: ServicePlan, table: pa.Table) -> pa.Table:
    """Selects the service's output columns from a table, cast to their types."""
    arrays = [table.column(o.column).cast(to_arrow(o.dtype), safe=False) for o in plan.outputs]
    return pa.table(arrays, names=[output.column for output in plan.outputs])


def to_serving_rows(plan: ServicePlan, table: pa.Table) -> list[tuple[object, ...]]:
    """Converts a table to Python rows as used in serving, with timestamps in UTC µs."""
    columns = [_to_python_values(table.column(o.column), o.dtype) for o in plan.outputs]
    return list(zip(*columns, strict=True))


def _to_python_values(column: pa.ChunkedArray, dtype: str) -> list[object]:
    if dtype == "time":
        return list(pc.cast(column, pa.int64()).to_pylist())
    values = column.to_pylist()
    return [dict(v) if v is not None else None for v in values] if "map<" in dtype else values
