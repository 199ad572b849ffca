"""The warnings of a materialization do not need all rows of a large table."""

import pytest

import tondo
from tests.support.findings.texts import finding_texts
from tondo.app.data.features.service import materialization_review
from tondo.features.offline.iceberg import IcebergLake

DEFINITIONS = """
import tondo.features as f

orders = f.Source("orders", table="lake.orders", event_time="t", event_id="id",
                  schema={"id": int, "k": str, "x": int, "t": "time"})
buying = f.FeatureView("buying", entity=f.Entity("k", key="k"), source=orders,
                       features={"x": f.last(f.col("x")), "id": f.last(f.col("id")),
                                 "n": f.count().over(f.hours(1))})
"""


def load_conflict(store, day):
    rows = [{"id": day, "k": "a", "x": x, "t": f"2025-01-0{day}T12:00:00Z"} for x in (1, 2)]
    store.ingest("orders", rows)


@pytest.fixture
def store(tondo_home, tmp_path):
    project, store = tmp_path / "shop", tondo.open()
    project.mkdir()
    (project / "definitions.py").write_text(DEFINITIONS)
    store.apply(project)
    for day in (1, 2, 3):
        load_conflict(store, day)
    return store


def test_a_refresh_reads_and_checks_only_the_new_file(store, monkeypatch):
    assert "(3 ids)" in str(finding_texts(store.materialize("buying", "2025-01-04T00:00:00Z")))
    load_conflict(store, 5)
    read, paths = IcebergLake.read, set()

    def record_read(lake, name, files, **options):
        paths.update(file.path for file in files)
        return read(lake, name, files, **options)

    monkeypatch.setattr(materialization_review, "_SMALL_TABLE_ROWS", 5)
    monkeypatch.setattr(IcebergLake, "read", record_read)
    assert "(1 id)" in str(finding_texts(store.materialize("buying")))
    assert len(paths) == 1


def test_a_full_load_says_which_rows_it_checked(store, monkeypatch):
    monkeypatch.setattr(materialization_review, "_FULL_LOAD_ROWS", 4)
    remarks = str(finding_texts(store.materialize("buying")))
    assert "(2 ids)" in remarks
    assert "only the rows available since 2025-01-02T12:00:00" in remarks
