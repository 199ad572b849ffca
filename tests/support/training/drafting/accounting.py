"""Checks that a drafted project accounts for all of its data."""

from __future__ import annotations

import re
from pathlib import Path

import pandas as pd
import pyarrow.parquet as pq


def read(path: Path) -> pd.DataFrame:
    """All that a file has, read without Tondo."""
    if path.suffix == ".csv":
        return pd.read_csv(path)
    return pq.read_table(path).to_pandas(ignore_metadata=True)


def check_accounting(files: Path, project: Path, said: str) -> None:
    """Each file and column is used or named, each table linked, and unlabeled rows are counted."""
    code = "".join(path.read_text() for path in project.glob("*.py"))
    code = re.sub(r"schema=\{.*?\}", "", code, flags=re.DOTALL)
    for path in files.iterdir():
        if path.suffix not in (".csv", ".parquet") or path.name.startswith("_"):
            assert re.search(rf"Not read: .*{path.name}", said), said
            continue
        table, rows = re.sub(r"_part\d", "", path.stem.lower()), read(path)
        if f"Not used: {table}," in said:
            continue
        if "target" not in rows:
            assert re.search(rf"Linked: \S+={table}\..*--link", said), said
        elif unlabeled := rows.target.isna().sum():
            assert f"{len(rows):,} rows in {table}: {unlabeled} without target" in said, said
        for number, header in enumerate(rows, 1):
            name = header.lower().replace(" ", "_")
            if header.startswith("Unnamed:"):
                assert f"column {number} of {path.name}" in said, said
            elif header.startswith("__index"):
                assert f"pandas index of {path.name}" in said, said
            else:
                is_named = re.search(rf"(?<![\w.])({table}\.)?{name}\b", said)
                assert is_named or f'"{name}"' in code, f"{table}.{name}\n{said}"
