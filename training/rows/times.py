"""Reads the times of rows as numbers."""

from __future__ import annotations

import numpy as np
import pyarrow as pa

from tondo.training.package.arrays import Ints

NO_TIME = np.iinfo(np.int64).min


def times_to_micros(times: pa.Array | pa.ChunkedArray) -> Ints:
    """Converts timestamps to UTC µs, with ``NO_TIME`` for nulls."""
    micros = times.cast(pa.timestamp("us", tz="UTC"), safe=False).cast(pa.int64())
    return np.asarray(micros.fill_null(NO_TIME), np.int64)
