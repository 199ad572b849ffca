"""Cases of frames in the Python API that a wrong conversion would get silently wrong."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo
from tests.support.findings.texts import finding_texts
from tondo.app.client.display import Listing
from tondo.features import BadInput
from tondo.features.frames.frame import read_rows
from tondo.features.offline.retrieval.splits import EntitySplit, select_split

DEFINITIONS = """
import tondo.features as f
sales = f.Source("sales", table="lake.sales", event_time="at")
shop, code = f.Entity("shop", key="shop", type=int), f.Entity("code", key="code")
by_shop = f.FeatureView("by_shop", entity=shop, source=sales, features={"n": f.count()})
by_code = f.FeatureView("by_code", entity=code, source=sales, features={"n": f.count()})
"""
SOLD, LATER = pd.Timestamp("2025-05-01", tz="UTC"), pd.Timestamp("2025-06-01", tz="UTC")


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> tondo.Store:
    """An installation with two sales of shop 1."""
    folder: Path = tmp_path_factory.mktemp("sales")
    (folder / "definitions.py").write_text(DEFINITIONS)
    made = tondo.open(folder / "home")
    made.apply(folder / "definitions.py")
    report = made.ingest(
        "sales", {"shop": [1, 1], "code": ["7", "8"], "at": [SOLD] * 2, "x": [1, "a"]}
    )
    assert "row 2: 'a'" in report["leftOut"]["x"]
    return made


def test_no_rows_give_an_empty_table(store: tondo.Store) -> None:
    """It has the keys, the time and the features."""
    assert store.join([], "by_shop:n").to_pydict() == {
        "shop": [],
        "event_time": [],
        "by_shop__n": [],
    }


def test_features_line_up_with_a_filtered_frame(store: tondo.Store) -> None:
    """Rows keep their order, and the index adds no column."""
    rows = pd.DataFrame({"shop": [1, 2], "event_time": LATER}, index=[1, 0])
    rows["id"] = pd.array([2**60 + 1, None], "Int64")
    table = store.join(rows, "by_shop:n")
    assert table.column_names == ["shop", "event_time", "id", "by_shop__n"]
    joined = table.to_pandas().set_axis(rows.index)
    assert rows.assign(n=joined["by_shop__n"])["n"].tolist() == [2, 0]
    assert joined["id"].equals(rows["id"])


def test_a_key_in_the_index_stays_a_column(store: tondo.Store) -> None:
    """Consecutive integers make a RangeIndex, which Arrow would not store."""
    rows = pd.DataFrame({"event_time": LATER}, index=pd.RangeIndex(1, 3, name="shop"))
    joined = store.join(rows, "by_shop:n").to_pandas()
    assert joined.groupby("shop")["by_shop__n"].sum().to_dict() == {1: 2, 2: 0}


@pytest.mark.parametrize("key", [np.float32(2**24 + 1), np.float64(2**53 + 1), 1.5])
def test_a_float_that_may_be_another_key_is_refused(store: tondo.Store, key: Any) -> None:
    """Large integers were rounded when they became floats."""
    with pytest.raises(BadInput, match="column 'shop', row 1"):
        store.join(pd.DataFrame({"shop": np.array([key]), "event_time": LATER}), "by_shop:n")


def test_a_local_time_among_others_is_not_taken_for_utc(store: tondo.Store) -> None:
    """The hint names an argument, not an option of the command line."""
    rows = {"shop": [1, 1], "event_time": [LATER, pd.Timestamp("2025-05-01 01:00")]}
    with pytest.raises(BadInput, match=r"(?s)row 2: .* has no time zone.*times=\"UTC\""):
        store.join(rows, "by_shop:n")
    assert store.join(rows, "by_shop:n", times="Europe/Berlin")["by_shop__n"].to_pylist() == [2, 0]


def test_splits_do_not_depend_on_the_type_of_text(store: tondo.Store) -> None:
    """Keys of digits from pandas were hashed as numbers; sets made that way keep their splits."""
    codes = [str(number) for number in range(40)]
    rows = pd.DataFrame({"code": codes, "event_time": LATER})
    forms = (rows, rows.astype({"code": "category"}), rows.to_dict("records"))
    sets = [store.create_set(form, "by_code:n", shares={"a": 50}) for form in forms]
    assert len({tuple(each.table("a")["code"].to_pylist()) for each in sets}) == 1
    half, old = EntitySplit(("code",), 0, 500), pa.array(codes, pa.large_string())
    as_numbers = select_split(pa.table({"code": range(40)}), "", half)["code"].cast(old.type)
    assert select_split(pa.table({"code": old}), "", half)["code"] == as_numbers


@pytest.mark.parametrize("form", [pd.DataFrame, pl.DataFrame, pa.table, dict])
def test_rows_that_an_earlier_release_ingested_are_known(
    store: tondo.Store, tmp_path: Path, form: Any
) -> None:
    """They are recognized by the bytes of their Parquet file, so these must stay the same."""
    columns = {"shop": [9], "code": [form.__module__], "at": [SOLD.to_pydatetime()], "y": [0.5]}
    pq.write_table(pa.table(form(columns)).replace_schema_metadata(None), tmp_path / "a.parquet")
    store.ingest("sales", tmp_path / "a.parquet")
    assert store.ingest("sales", form(columns))["nothingToDo"]


def test_a_listing_with_uneven_rows_is_a_table() -> None:
    """Columns that only later rows have are kept."""
    listing = Listing([{"spec": {"a": "x"}}, {"spec": {"a": {"b": 1}}, "more": 1}])
    assert listing.to_arrow()["more"].to_pylist() == [None, 1]


def test_series_are_matched_by_index() -> None:
    """Or refused, if their labels do not pair them."""
    a, b = pd.Series(["x", "y"]), pd.Series([1, 2])
    assert read_rows({"a": a, "b": b[::-1]}) == [{"a": "x", "b": 1}, {"a": "y", "b": 2}]
    for columns in ({"a": a, "b": b.set_axis([1, 2])}, {"a": a, "b": b[::-1], "c": [3, 4]}):
        with pytest.raises(BadInput, match="different indexes"):
            read_rows(columns)


def test_an_index_must_equal_the_column_of_its_name() -> None:
    """Otherwise either could be meant."""
    frame = pd.DataFrame({"shop": [1.0, None]}).set_index("shop", drop=False)
    assert len(read_rows(frame)) == 2
    with pytest.raises(BadInput, match="differs from the column"):
        read_rows(frame.assign(shop=[2, 1]))


def test_ingest_reports_rejected_rows(store: tondo.Store) -> None:
    """Python has no summary line that would."""
    row = {"shop": 9, "code": "9", "at": pd.Timestamp("2200-01-01", tz="UTC")}
    assert "1 with a future timestamp" in finding_texts(store.ingest("sales", [row]))[-1]


@pytest.mark.parametrize("since", [20250301, "20250301", 202503011230])
def test_a_date_in_digits_is_not_microseconds(
    store: tondo.Store, tmp_path: Path, since: Any
) -> None:
    """It would be a moment in 1970."""
    with pytest.raises(BadInput, match="looks like a date"):
        store.write_join(None, "by_shop:n", tmp_path / "out.csv", since=since, until=LATER)


def test_durations_in_csv_have_a_unit(store: tondo.Store, tmp_path: Path) -> None:
    """In a form that pandas reads."""
    rows = pd.DataFrame({"shop": [1], "event_time": [LATER], "wait": [pd.Timedelta("90s")]})
    store.write_join(rows, "by_shop:n", tmp_path / "out.csv")
    assert pd.to_timedelta(pd.read_csv(tmp_path / "out.csv")["wait"])[0] == rows["wait"][0]
