"""Joins and materializations report the same problems in the data as loads do."""

import os
from datetime import UTC, datetime, timedelta

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from deltalake import write_deltalake

import tondo
from tests.support.findings.texts import finding_texts

START = datetime(2025, 3, 1, tzinfo=UTC)
SPINE = [{"k": "a", "event_time": START + timedelta(99)}]
DEFINITIONS = """
from datetime import datetime
import tondo.features as f

s = f.Source("s", {source},
             schema=dict(k=str, x=float, z=float, at=datetime, known=datetime))
v = f.FeatureView("v", entity=f.Entity("e", key="k"), source=s,
                  features=dict(x=f.last(f.col("x")), z=f.last(f.col("z"))))
"""
TIMES = 'event_time="at", available_at="known", lateness=f.days(1)'


def event(day, x=1.0, z=1.0, delay=0):
    """A row of the source."""
    at = START + timedelta(day)
    return {"k": "a", "x": x, "z": z, "at": at, "known": at + timedelta(delay)}


def store_with(folder, kind, *loads, times=TIMES):
    """An installation whose source has these lists of rows, each written separately."""
    (table := folder / "table").mkdir()
    schema = pa.Table.from_pylist([event(0)]).schema
    for number, rows in enumerate(pa.Table.from_pylist(load, schema) for load in loads):
        if kind == "Delta":
            write_deltalake(table, rows, mode="append")
        else:
            pq.write_table(rows, table / f"{number}.parquet")
    location = 'table="lake.s"' if kind == "lake" else f"at=f.{kind}({str(table)!r})"
    source = ", ".join(filter(None, [location, times]))
    (folder / "definitions.py").write_text(DEFINITIONS.format(source=source))
    store = tondo.open(folder / "home")
    store.apply(folder / "definitions.py")
    for load in loads if kind == "lake" else ():
        store.ingest("s", load)
    return store


def remarks(store, folder, spine=SPINE, **options):
    """The remarks of a join, as one text."""
    return "\n".join(finding_texts(store.write_join(spine, "v:*", folder / "out.csv", **options)))


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["lake", "Parquet", "Delta"])
def test_ties_between_loads_are_reported(tmp_path, kind):
    """The features would be x=2 and z=9, which no row has."""
    store = store_with(tmp_path, kind, [event(0, 1.0, 9.0)], [event(0, 2.0, 3.0)])
    assert "from different rows" in remarks(store, tmp_path)
    assert "from different rows" in str(finding_texts(store.materialize("v")))


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["Parquet", "Delta"])
@pytest.mark.parametrize(
    ("empty_days", "expected"),
    [(range(9), "before 2025-03-10 (9 rows)"), (range(20, 30), "after 2025-03-20 (10 rows)")],
)
def test_a_column_that_begins_late_or_ends_early(tmp_path, kind, empty_days, expected):
    """Scattered nulls, as in z, are not reported."""
    rows = [event(d, None if d in empty_days else 1.0, [None, None, 1.0][d % 3]) for d in range(30)]
    text = remarks(store_with(tmp_path, kind, rows), tmp_path)
    assert f"no value in 'x' {expected}" in text
    assert "'z'" not in text


def test_late_rows_and_newer_files_of_an_external_table(tmp_path):
    """A newer file may be an old one that was written again."""
    store = store_with(tmp_path, "Parquet", [event(0)], [event(1, delay=5)])
    assert "1 row arrived more than" in remarks(store, tmp_path)
    assert "skipped" not in remarks(store, tmp_path)
    os.utime(tmp_path / "table" / "0.parquet", (START.timestamp(),) * 2)
    assert "skipped 1 file written after" in remarks(store, tmp_path, as_of=START + timedelta(1))


def test_a_text_spine_gets_remarks_without_reading_options(tmp_path):
    """Its other columns are returned, so a change to them matters."""
    store, spine = store_with(tmp_path, "lake", [event(0)]), tmp_path / "spine.csv"
    rows = (f"a,2025-04-01T00:00Z,{version},NA,2.50\n" for version in ("1.1", "1.10"))
    spine.write_text("k,event_time,version,region,price\n" + "".join(rows))
    version, region = remarks(store, tmp_path, spine).splitlines()
    assert "'version' was read as numbers" in version
    assert "'region' contains only placeholders such as NA" in region
    assert "count as features, not labels" in remarks(store, tmp_path, label="s:x", inclusive=True)


def test_replacing_facts_says_that_the_past_changes(tmp_path):
    """So does the hint that suggests it."""
    store = store_with(tmp_path, "lake", [event(0)], times="")
    rows = [event(0), event(0) | {"k": "b"}]
    assert "including historical joins" in str(finding_texts(store.ingest("s", rows)))
    assert "including historical joins" in str(
        finding_texts(store.ingest("s", rows, replace="all"))
    )
