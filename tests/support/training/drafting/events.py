"""Generated tables of purchases, and a reference for their labels in DuckDB."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import typer

from tondo.app.projects.starter.commands.init import init
from tondo.features.durations import DAY, SECOND
from tondo.training import load_training_set

START = 1_704_067_200 * SECOND  # 2024-01-01


def purchases(seed: int = 0, *, customers: int = 120, days: int = 400) -> pa.Table:
    """Orders of customers who buy at their own rate. Some of them leave."""
    random = np.random.default_rng(seed)
    lifetimes = np.minimum(random.exponential(2 * days, customers), days)
    counts = random.poisson(lifetimes * random.gamma(1.5, 0.04, customers))
    customer = np.repeat(np.arange(customers), counts)
    seconds = (random.random(len(customer)) * lifetimes[customer] * DAY / SECOND).astype(np.int64)
    columns = {
        "order_id": [f"o{number}" for number in range(len(customer))],
        "customer_id": [f"c{number}" for number in customer],
        "ordered_at": pa.array(START + seconds * SECOND, pa.timestamp("us", "UTC")),
        "amount": random.gamma(3, 12, len(customer)).round(2),
    }
    return pa.table(columns).sort_by("ordered_at")


def query(sql: str, **tables: pa.Table) -> pa.Table:
    """Runs a query on Arrow tables, in UTC."""
    with duckdb.connect(config={"threads": 1}) as connection:
        connection.execute("SET TimeZone = 'UTC'")
        for name, table in tables.items():
            connection.register(name, table)
        return pa.table(connection.sql(sql))


def run_init(folder: Path, options: str, **tables: pa.Table) -> Path:
    """Runs ``tondo init`` with options as typed in a shell. Returns the project's folder."""
    (folder / "in").mkdir(parents=True, exist_ok=True)
    for name, table in tables.items():
        pq.write_table(table, folder / "in" / f"{name}.parquet")
    project, app = folder / f"p{len([*folder.glob('p*')])}", typer.Typer()
    app.command()(init)
    app([str(project), "--data", str(folder / "in"), *shlex.split(options)], standalone_mode=False)
    return project


def load_project(store: Any, project: Path) -> str:
    """Applies a project and ingests its data. Returns its model family."""
    store.apply(project)
    for file in (project / "data").iterdir():
        store.ingest(f"{project.name}/{file.stem}", file)
    (model,) = (project / "models").iterdir()
    return f"{project.name}.{model.name}"


def reference_labels(
    events: pa.Table, outcome: str, days: int, *, active_days: int = 0, active: str = "true"
) -> pa.Table:
    """Returns ``who``, ``t`` and ``label`` for all mature rows, from events with ``who`` and ``t``.

    With ``active_days``, the rows are on Mondays. Otherwise they are the events' distinct times.
    """
    rows, window = "SELECT DISTINCT who, t FROM events", "e.t > r.t AND e.t <="
    if active_days:
        window = "e.t >= r.t AND e.t <"
        rows = f"""
            SELECT DISTINCT who, monday AS t
            FROM (SELECT DISTINCT who, t FROM events WHERE {active}) e, (
                SELECT unnest(generate_series(date_trunc('week', min(t)), max(t), INTERVAL 7 DAY))
                FROM events
            ) weeks(monday)
            WHERE e.t < monday AND e.t >= monday - INTERVAL {active_days} DAY"""
    return query(
        f"""
        SELECT r.who, r.t, ({outcome})::DOUBLE AS label
        FROM ({rows}) r
        LEFT JOIN events e ON e.who = r.who AND {window} r.t + INTERVAL {days} DAY
        WHERE r.who IS NOT NULL AND r.t + INTERVAL {days} DAY <= (SELECT max(t) FROM events)
        GROUP BY r.who, r.t ORDER BY r.t, r.who""",
        events=events,
    )


def training_rows(store: Any, key: str, time: str, zone: str = "UTC") -> list[pa.Table]:
    """Returns ``who``, the local time ``t`` and ``label`` for each split of the only training."""
    (record,) = store.sets()
    training_set = load_training_set(Path(record["data"]).parent)
    sql = f"SELECT {key} AS who, timezone('{zone}', {time}) AS t, __label::DOUBLE AS label FROM r"
    return [query(sql, r=training_set.table(name)) for name in ("train", "validate", "test")]


def assert_same_labels(rows: pa.Table, reference: pa.Table) -> None:
    """Asserts that ``rows`` are exactly the reference's rows in their period."""
    actual = query("SELECT DISTINCT * FROM r ORDER BY t, who", r=rows)
    expected = query(
        "FROM e WHERE t BETWEEN (SELECT min(t) FROM r) AND (SELECT max(t) FROM r) ORDER BY t, who",
        e=reference,
        r=rows,
    )
    assert len(actual) == len(expected) > 0
    for name in ("who", "t"):
        np.testing.assert_array_equal(actual[name], expected[name])
    np.testing.assert_allclose(actual["label"], expected["label"], rtol=1e-6, atol=1e-9)
