"""Spark reads Tondo's published tables and training sets, and the manual's examples work."""

from __future__ import annotations

import uuid
from datetime import datetime, timedelta

import pandas as pd
import pyarrow as pa
import pytest

import tondo as python_api
from tests.support.app.manual import blocks
from tests.support.features.spark_rows import SCHEMA, START, comparable, make_rows
from tondo import features as f

pytestmark = pytest.mark.thorough
DEFINITIONS = """
from tondo import features as f

schema = {schema}
orders = f.Source("orders", table="lake.orders", event_time="at", bucket_by={key!r}, schema=schema)
features = {{n: f.last(f.col(n)) for n in ("amount", "count", "flag", "seen", "scores")}}
features |= {{"n": f.count(), "counts": f.histogram(f.col("key")), "ids": f.last(f.col("id"), k=2)}}
customer = f.Entity("customer", key="key")
history = f.FeatureView("history", entity=customer, source=orders, features=features)
"""


def apply(store, folder, schema=SCHEMA, key="key"):
    """Applies the source ``orders``, bucketed by ``key``, and a view of it."""
    path = folder / "definitions.py"
    path.write_text(DEFINITIONS.format(schema=schema, key=key))
    store.apply(path)


@pytest.fixture
def catalog(spark, tmp_path, monkeypatch):
    """The name of a new SQL catalog that both Tondo and Spark use."""
    name = f"c{uuid.uuid4().hex}"
    monkeypatch.setenv(f"PYICEBERG_CATALOG__{name.upper()}__URI", f"sqlite:///{tmp_path}/catalog")
    monkeypatch.setenv("TONDO_LAKE_CATALOG", name)
    settings = {
        "": "org.apache.iceberg.spark.SparkCatalog",
        ".type": "jdbc",
        ".uri": f"jdbc:sqlite:{tmp_path}/catalog",
        ".warehouse": str(tmp_path / "warehouse"),
        ".cache-enabled": "false",
        # This skips a check that leaves a cursor open, which would lock SQLite for other writers.
        ".jdbc.init-catalog-tables": "false",
    }
    with spark.configured({f"spark.sql.catalog.{name}{k}": v for k, v in settings.items()}):
        yield name


@pytest.fixture
def store(catalog, monkeypatch, tmp_path):
    """An empty installation that publishes to the catalog."""
    monkeypatch.chdir(tmp_path)
    return python_api.open()


def test_a_published_table_follows_every_change(spark, store, catalog, tmp_path, tondo):
    """Appends, compaction, replacement, a new column and an erasure, also from old snapshots."""

    def check(rows, clause=""):
        assert not any(table["problem"] for table in store.publish())
        query = f"SELECT * EXCEPT (__partition, __offset) FROM {catalog}.tondo_lake.orders {clause}"
        assert comparable(spark.sql(query)) == comparable(rows)

    apply(store, tmp_path)
    store.ingest("orders", first_rows := make_rows(range(12)))
    check(first_rows)
    first_version = f"VERSION AS OF {store.table_history('lake.orders')[0]['snapshot']}"
    for start in range(12, 120, 12):
        store.ingest("orders", make_rows(range(start, start + 12)))
    check(rows := make_rows(range(120)))
    assert store.maintain("lake.orders")[0]["compacted"]
    check(rows)

    corrected = [row | {"amount": 1.0} for row in rows[:5]]
    store.ingest("orders", corrected, replace="2025-11-02")
    check(rows := corrected + [row for row in rows if row["at"].day != 2])
    check(first_rows, first_version)

    apply(store, tmp_path, SCHEMA | {"cart.tax": "float"})
    store.ingest("orders", added := [row | {"cart.tax": 0.2} for row in make_rows([200])])
    check(rows := [row | {"cart.tax": None} for row in rows] + added)

    key = next(row["key"] for row in first_rows if row["key"] in ("7", "007"))
    erasure = tondo("features", "erase", "customer", "--key", f"key={key}", "--yes")
    assert erasure.code == 0, erasure.err
    check([row for row in rows if row["key"] != key])
    check([row for row in first_rows if row["key"] != key], first_version)


@pytest.mark.parametrize("key", ["key", "count"])
def test_spark_prunes_by_buckets_and_statistics(spark, store, catalog, tmp_path, key):
    """A different hash or a wrong bound would make Spark skip files with matching rows."""
    apply(store, tmp_path, key=key)
    store.ingest("orders", rows := make_rows())
    store.publish()
    code = f"t = spark.table('{catalog}.tondo_lake.orders')\n"
    code += "result = t.where(t[name].eqNullSafe(value)).select('id')"
    for name in (key, "amount", "seen"):
        for text, value in {repr(row[name]): row[name] for row in rows}.items():
            ids = [{"id": row["id"]} for row in rows if repr(row[name]) == text]
            assert comparable(spark.run(code, name=name, value=value)) == comparable(ids), text


@pytest.mark.parametrize("library", ["arrow", "pandas"])
def test_spark_reads_a_training_set(spark, store, tmp_path, library):
    """The spine is in microseconds, as the manual says, because Spark has no nanoseconds."""
    apply(store, tmp_path)
    store.ingest("orders", rows := make_rows())
    spine = pa.Table.from_pylist(rows).append_column("empty", pa.nulls(len(rows)))
    if library == "pandas":
        spine = pd.DataFrame(rows)[["key", "at", "seen"]].astype(
            {"key": "category", "at": "datetime64[us, UTC]", "seen": "datetime64[us, UTC]"}
        )
    training_set = store.create_set(spine, "history:*", time="at")
    spark_rows = spark.sql(f"SELECT * FROM parquet.`{training_set.path}`")
    assert comparable(spark_rows) == comparable(training_set.table())
    assert [row["seen"] for row in spark_rows] == [row["seen"] for row in rows]
    assert store.rebuild_set(training_set.id)["answer"] == "bit-equal"


def test_the_manual(spark, store, catalog, tmp_path):
    """Orders go from Tondo to Spark, and come back as features."""
    in_spark, in_tondo = (
        block.text.replace("prod", catalog)
        .replace("/data/", f"{tmp_path}/")
        .replace("customer_id", "key")
        .replace("ordered_at", "at")
        for block in blocks("guides/warehouses")
        if "large_orders" in block.text
    )
    (read_set,) = (block.text for block in blocks("reference/data") if "spark." in block.text)
    apply(store, tmp_path)
    store.ingest("orders", [row | {"key": "a", "amount": row["id"] * 5.0} for row in make_rows()])
    store.publish()
    spine = [{"key": "a", "event_time": START + timedelta(days=2)}]
    path = store.training_set(store.create_training_set(spine, "history:n")["id"])["data"]
    assert spark.run(f"{read_set}{in_spark}result = examples", path=path)[0]["history__n"] == 48
    exec(in_tondo, variables := {"f": f, "datetime": datetime})
    entity, source = f.Entity("customer", key="key"), variables["large_orders"]
    view = f.FeatureView("large", entity=entity, source=source, features={"n": f.count()})
    assert store.join(spine, view)["large__n"].to_pylist() == [27]
