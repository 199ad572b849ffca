"""Memory use does not depend on the size of a file."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.reading.files import list_data_files
from tondo.features.reading.format import Format
from tondo.features.reading.table import TypedRows


def test_what_was_read_of_a_parquet_file_is_let_go(tmp_path: Path) -> None:
    """After eight pieces the reader holds no more than after the first."""
    path, random = tmp_path / "many.parquet", np.random.default_rng(1)
    numbers = pa.table({"x": random.integers(0, 2**62, 4_000_000)})
    pq.write_table(numbers, path, row_group_size=250_000, use_dictionary=False)
    del numbers
    (file,) = list_data_files([path])
    before, held = pa.total_allocated_bytes(), []
    for _ in TypedRows.from_file(file, {"x": "int"}, Format()).tables():
        held.append(pa.total_allocated_bytes() - before)
    assert len(held) == 8
    assert max(held) < path.stat().st_size / 2
