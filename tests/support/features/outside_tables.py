"""One set of awkward payments, written by other tools into every kind of table."""

from __future__ import annotations

import os
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import psycopg
import pyarrow as pa
import pyarrow.parquet as pq
from deltalake import write_deltalake
from pyiceberg.catalog import Catalog, load_catalog

from tondo.features import (
    Delta,
    Entity,
    FeatureService,
    FeatureView,
    Iceberg,
    Library,
    Parquet,
    Query,
    Source,
    col,
    count,
    days,
    distinct,
    hours,
    last,
    mean,
    sum,
)
from tondo.features.definitions.external_tables import ExternalLocation
from tondo.features.definitions.library import resolve
from tondo.features.definitions.plan import ServicePlan

START = datetime(2026, 3, 28, 12, tzinfo=UTC)
"""The day before clocks change in Berlin, whose local time the payments have."""
ROWS = 240
SCHEMA = {
    "card": str,
    "country": str,
    "amount": float,
    "items": int,
    "payment": int,
    "paid_at": datetime,
    "known_at": datetime,
}
Write = Callable[[Path, pa.Table], ExternalLocation]


def payments() -> pa.Table:
    """Rows in the types of other tools: decimals, days of a zone, late, repeated and null ones."""
    numbers = range(ROWS)
    paid = [START + timedelta(minutes=17 * i) for i in numbers]
    berlin = [
        t.replace(tzinfo=None)
        + timedelta(hours=1 if t < datetime(2026, 3, 29, 1, tzinfo=UTC) else 2)
        for t in paid
    ]
    known = [t + (timedelta(days=3) if i % 11 == 0 else timedelta(0)) for i, t in enumerate(paid)]
    cents = [None if i % 7 == 0 else Decimal(i * 37 % 1000 - 90) / 100 for i in numbers]
    return pa.table(
        {
            "Card": pa.array([None if i % 13 == 0 else f"c{i % 5}" for i in numbers]),
            "country": pa.array([(None, "de", "fr", "São Tomé")[i // 9 % 4] for i in numbers]),
            "Amount": pa.array(cents, pa.decimal128(10, 2)),
            "items": pa.array([None if i % 5 == 0 else i % 4 for i in numbers], pa.int32()),
            "payment": pa.array([i - i % 2 if i % 17 == 1 else i for i in numbers], pa.int64()),
            "paid_at": pa.array([None if i == 50 else t for i, t in enumerate(berlin)], _LOCAL),
            "known_at": pa.array(known, pa.timestamp("us", "UTC")),
        }
    )


_LOCAL = pa.timestamp("us")


def source(at: ExternalLocation | None = None, **more: Any) -> Source:
    """The payments, in the lake or elsewhere."""
    place = {"table": "lake.payments"} if at is None else {"at": at}
    about = {"times": "Europe/Berlin", "schema": SCHEMA, **place, **more}
    return Source("payments", event_time="paid_at", available_at="known_at", **about)


def views(of: Source) -> list[FeatureView]:
    """Features that read every column, of one key and of two."""
    spending = FeatureView(
        "spending",
        entity=Entity("card", key="card"),
        source=of,
        features={
            "n_3h": count().over(hours(3)),
            "sum_1d": sum(col("amount")).over(days(1)),
            "mean_items": mean(col("items")).over(days(2)),
            "countries": distinct(col("country")).over(days(1)),
        },
    )
    latest = FeatureView(
        "latest",
        entity=Entity("shop", key=("card", "country")),
        source=of,
        features={"amount": last(col("amount")), "n": count()},
    )
    return [spending, latest]


def plan(*of: FeatureView) -> ServicePlan:
    """A service with these views."""
    service = FeatureService("fraud", of)
    return resolve(Library.from_definitions([service]), service)


def spine() -> pa.Table:
    """Known and unknown cards at times before, between and after the payments."""
    times = [START + timedelta(minutes=97 * i - 200) for i in range(60)]
    return pa.table(
        {
            "card": pa.array([None if i % 10 == 9 else f"c{i % 6}" for i in range(60)]),
            "country": pa.array([("de", "fr", None, "São Tomé")[i % 4] for i in range(60)]),
            "event_time": pa.array(times, pa.timestamp("us", "UTC")),
        }
    )


def parquet(folder: Path, rows: pa.Table) -> ExternalLocation:
    """Hive partitions as Spark writes them, one of them empty, and a file without rows."""
    root = folder / "payments"
    for number, part in enumerate((rows.slice(0, ROWS // 2), rows.slice(ROWS // 2))):
        pq.write_to_dataset(
            *(part, root),
            partition_cols=["country"],
            basename_template=f"part-{number}-{{i}}.parquet",
        )
    (root / "country=es").mkdir()
    (root / "_SUCCESS").touch()
    (root / "country=it").mkdir()
    pq.write_table(rows.slice(0, 0).drop_columns("country"), root / "country=it" / "0.parquet")
    return Parquet(root)


def delta(folder: Path, rows: pa.Table) -> ExternalLocation:
    """A partitioned Delta table of two versions."""
    for part in (rows.slice(0, ROWS // 2), rows.slice(ROWS // 2)):
        write_deltalake(folder / "delta", part, mode="append", partition_by=["country"])
    return Delta(folder / "delta")


def warehouse(folder: Path) -> Catalog:
    """A catalog of Iceberg tables, which the environment describes as ``others``."""
    folder.mkdir(exist_ok=True)
    about = {"uri": f"sqlite:///{folder}/catalog.db", "warehouse": f"file://{folder}"}
    for name, value in about.items():
        os.environ[f"PYICEBERG_CATALOG__OTHERS__{name.upper()}"] = value
    return load_catalog("others", **about)


def iceberg(folder: Path, rows: pa.Table) -> ExternalLocation:
    """A partitioned Iceberg table in which a column was renamed between two snapshots."""
    catalog = warehouse(folder / "warehouse")
    catalog.create_namespace("shop")
    early = rows.rename_columns({"Amount": "price"})
    table = catalog.create_table("shop.payments", early.schema)
    with table.update_spec() as layout:
        layout.add_identity("country")
    table.append(early.slice(0, ROWS // 2))
    with table.update_schema() as change:
        change.rename_column("price", "Amount")
    table.append(rows.slice(ROWS // 2))
    return Iceberg("shop.payments", catalog="others")


def in_duckdb(folder: Path, rows: pa.Table) -> ExternalLocation:
    """A query of a database in a file."""
    with duckdb.connect(folder / "shop.duckdb") as database:
        database.register("given", rows)
        database.execute("CREATE TABLE payments AS SELECT * FROM given")
    return Query(
        f"duckdb://{folder}/shop.duckdb", 'SELECT * FROM payments WHERE "items" IS NULL OR 1=1;'
    )


def in_postgres(url: str, rows: pa.Table) -> ExternalLocation:
    """A table of a database on a server."""
    columns = ", ".join(
        f'"{name}" {kind}' for name, kind in zip(rows.column_names, _POSTGRES, strict=True)
    )
    with psycopg.connect(url) as database:
        database.execute(f"CREATE TABLE payments ({columns})".encode())
        with database.cursor().copy("COPY payments FROM STDIN") as copy:
            for row in rows.to_pylist():
                copy.write_row(list(row.values()))
    return Query(url, "payments")


_POSTGRES = ("text", "text", "numeric(10, 2)", "int", "bigint", "timestamp", "timestamptz")


KINDS: dict[str, Write] = {
    "parquet": parquet,
    "delta": delta,
    "iceberg": iceberg,
    "duckdb": in_duckdb,
}
"""How each kind of table comes to be."""
