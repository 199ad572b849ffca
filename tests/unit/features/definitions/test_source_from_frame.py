"""``Source.from_frame`` defines a source that can ingest the frame."""

from __future__ import annotations

from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

import tondo
import tondo.features as f
from tondo.features.errors import BadInput, DefinitionError
from tondo.training import Spine

TIMES = pd.to_datetime(["2025-01-01 10:00", "2025-01-02 11:00"])
ORDERS = pd.DataFrame({"zip": ["007", "12"], "amount": [1.5, 2.0], "at": TIMES})


def test_all_kinds_of_rows_give_the_source_that_one_would_write(tmp_path: Path) -> None:
    schema = {"zip": str, "amount": float, "at": datetime}
    expected = f.Source("orders", table="lake.orders", event_time="at", schema=schema, times="UTC")
    ORDERS.to_csv(tmp_path / "a.csv", index=False)
    ORDERS.to_parquet(tmp_path / "a.parquet")
    for rows in (
        *(ORDERS, ORDERS.set_index("at"), ORDERS.astype({"at": str}), ORDERS.to_dict("records")),
        *(pl.from_pandas(ORDERS), pl.from_pandas(ORDERS).lazy(), pa.table(ORDERS)),
        *(tmp_path / "a.csv", [str(tmp_path / "a.parquet")]),
    ):
        assert f.Source.from_frame("orders", rows, event_time="at") == expected


@pytest.mark.thorough
def test_awkward_columns_are_ingested_or_reported(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    usable = {
        "Price ($)": ([Decimal("1.5"), Decimal("2.5")], 2.5),
        "price": (pd.array([None, 2**60 + 1], "Int64"), 2**60 + 1),
        "Größe": (pd.Categorical(["s", "m"]), "m"),
        "Sepal.Length": (pd.Categorical([1, 2]), 2),
        0: (pd.array([None, True], "boolean"), True),
        "born": ([None, date(1990, 1, 2)], datetime(1990, 1, 2, tzinfo=UTC)),
        "tags": ([[], ["a"]], ["a"]),
        "hash": (np.array([1, 2**63], "uint64"), str(2**63)),
        "unset": ([np.nan, np.nan], None),
    }
    unusable = {
        "empty": [None, None],
        "mixed": [1, "a"],
        "wait": TIMES - TIMES[0],
        "__own": [1, 2],
    }
    columns = {name: values for name, (values, _) in usable.items()}
    frame = pd.DataFrame(
        {"Sold At": TIMES, "to": [{"city": "a"}, {"city": "b"}], **columns, **unusable},
        index=pd.Index([7, 7], name="Shop ID"),
    )
    source = f.Source.from_frame("sales", frame, event_time="Sold At")
    assert [name for name in frame if f"column {name!r}" in caplog.text] == [*unusable]
    (tmp_path / "definitions.py").write_text(
        "from tondo.features import Source\nsales = Source('sales', table='lake.sales', "
        f"event_time='Sold At', times={source.times!r}, schema={source.given_columns})"
    )
    store = tondo.open(tmp_path / "home")
    store.apply(tmp_path / "definitions.py")
    assert {*store.ingest("sales", frame)["leftOut"]} == {*unusable}
    features = {f"x{n}": f.last(f.col(str(name))) for n, name in enumerate([*usable, "to.city"])}
    shop = f.Entity("shop", key="Shop ID", type=int)
    view = f.FeatureView("v", entity=shop, source=source, features=features)
    spine = {"Shop ID": 7, "event_time": datetime(2025, 1, 3, tzinfo=UTC)}
    (row,) = store.join(spine, view).to_pylist()
    assert [row[f"v__{name}"] for name in features] == [*(v for _, v in usable.values()), "b"]


@pytest.mark.parametrize(
    "column",
    [
        {"x": TIMES},
        {"x": TIMES.date},
        {"x": pd.Categorical(["2025-01-01", "unknown"])},
        {"x": ["01/02/2025", "03/02/2025"]},
        {"x": ["5 March 2025", None]},
        {"timestamp": [1_700_000_000, 1_700_000_001]},
        {"OrderDate": [20250101, 20250102]},
    ],
)
def test_rows_with_times_are_facts_only_on_request(column: dict[str, Any]) -> None:
    with pytest.raises(DefinitionError, match=f"event_time='{next(iter(column))}'"):
        f.Source.from_frame("a", pd.DataFrame(column))
    assert f.Source.from_frame("a", pd.DataFrame(column), event_time=None).has_facts


def test_an_unnamed_time_index_is_not_ignored() -> None:
    with pytest.raises(DefinitionError, match="rename_axis"):
        f.Source.from_frame("a", pd.DataFrame({"x": [1, 2]}, index=TIMES))


def test_rows_without_times_are_facts() -> None:
    row = {"LAT": 1.0, "candidate": "May", "code": "20250101", "price": "1,280"}
    source = f.Source.from_frame("a", [row])
    assert source.has_facts
    assert [*source.given_columns.values()] == ["float", "str", "str", "str"]


def test_utc_is_not_assumed_beside_times_with_a_zone() -> None:
    frame = ORDERS.assign(known=TIMES.tz_localize("Asia/Tokyo"))
    with pytest.raises(DefinitionError, match="times='Asia/Tokyo'"):
        f.Source.from_frame("a", frame, event_time="at")
    assert f.Source.from_frame("a", frame, event_time="at", times="Asia/Tokyo").times != "UTC"
    assert f.Source.from_frame("a", frame[["known"]], event_time="known").times is None


def test_options_are_checked_against_the_rows() -> None:
    frame = pd.DataFrame({"Sold At": ["01/02/2025"] * 2, "id": [1, np.nan], "note": None})
    with pytest.raises(DefinitionError, match="Did you mean Sold At"):
        f.Source.from_frame("a", frame, event_time="Sold")
    with pytest.raises(BadInput, match='dates="day-first"'):
        f.Source.from_frame("a", frame, event_time="sold_at")
    schema = {"id": int, "note": str}
    source = f.Source.from_frame("a", frame, event_time="sold_at", dates="day-first", schema=schema)
    assert source.columns == {"sold_at": "time", "id": "int", "note": "str"}


@pytest.mark.parametrize("frame", [ORDERS, pl.from_pandas(ORDERS).lazy(), pa.table(ORDERS)])
def test_a_frame_in_place_of_a_source_gets_a_hint(frame: Any) -> None:
    for define in (
        lambda: f.FeatureView("v", entity=f.Entity("e"), source=frame, features={"n": f.count()}),
        lambda: f.Label(frame, f.count(), within=f.days(1), on="zip"),
        lambda: Spine(frame, label="amount"),
        lambda: f.Source("a", at=frame),
        lambda: f.Source("a", table=frame),
    ):
        with pytest.raises(DefinitionError, match="from_frame"):
            define()
