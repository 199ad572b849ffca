"""Writes the prompts of the package ``bastioncorpus`` to a Parquet file.

Run it with ``python -m tondo.examples.prompts.prepare FILE``. The corpus has no times, so each
prompt gets an hour of its own.
"""

from __future__ import annotations

import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

START = datetime(2026, 1, 1, tzinfo=UTC)


def prepare(path: Path) -> int:
    """Writes the file and returns the number of prompts."""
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
