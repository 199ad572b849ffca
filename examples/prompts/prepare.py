"""Exports the prompts in the ``bastioncorpus`` package to a Parquet file.

The corpus has no timestamps, so prompts are assigned synthetic timestamps one hour apart.

Usage: ``python -m tondo.examples.prompts.prepare FILE``
"""

from __future__ import annotations

import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

START = datetime(2026, 1, 1, tzinfo=UTC)


def prepare(path: Path) -> int:
    """Writes the prompts to a Parquet file and returns the row count."""
    from bastioncorpus import load_corpus

    rows = [
        {
            "id": row.id,
            "text": row.text,
            "label": row.label,
            "seen_at": START + timedelta(hours=index),
        }
        for index, row in enumerate(load_corpus())
    ]
    pq.write_table(pa.Table.from_pylist(rows), path)
    return len(rows)


if __name__ == "__main__":
    print(f"{prepare(Path(sys.argv[1]))} prompts")
