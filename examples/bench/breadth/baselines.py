"""The obvious way to do an operation's work without Tondo."""

from __future__ import annotations

import runpy
import sys

import duckdb
import pyarrow.parquet as pq

from tondo.examples.bench.breadth.company import Company

_WINDOW_DAYS = (1, 3, 7, 14, 30)


def import_files(company: Company) -> None:
    """Imports the project's definitions."""
    sys.path.insert(0, str(company.project))
    try:
        runpy.run_path(str(company.project / "definitions.py"))
    finally:
        sys.path.remove(str(company.project))
        for file in company.project.glob("*.py"):
            sys.modules.pop(file.stem, None)


def rewrite_file(company: Company) -> None:
    """Reads and writes the file of a load."""
    pq.write_table(pq.read_table(company.path(".parquet")), company.path(".copy"))


def summarize(company: Company) -> object:
    """Computes each column's statistics with DuckDB."""
    return duckdb.sql(f"SUMMARIZE FROM '{company.events}'").fetchall()


def aggregate(company: Company) -> object:
    """Computes a view's hourly sums and counts with DuckDB."""
    query = f"""SELECT id, epoch_us("at") // 3600000000, sum(x), count(x) FROM '{company.events}'"""
    return duckdb.sql(f"{query} GROUP BY ALL").to_arrow_table()


def join(company: Company) -> None:
    """Computes a service's features for the spine with DuckDB's windows."""
    features = ", ".join(
        f"""{function}(x + {view}) OVER (PARTITION BY id ORDER BY t
            RANGE BETWEEN {days * 86_400_000_000} PRECEDING AND 1 PRECEDING)"""
        for view in (0, 1)
        for function in ("sum", "avg")
        for days in _WINDOW_DAYS
    )
    rows = f"""SELECT id, epoch_us("at") t, x FROM '{company.events}'
        UNION ALL SELECT id, epoch_us(event_time), NULL FROM '{company.spine}'"""
    query = f"SELECT id, t, {features} FROM ({rows}) QUALIFY x IS NULL"
    duckdb.sql(query).write_parquet(str(company.path(".copy")))
