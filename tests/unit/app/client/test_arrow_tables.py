"""Rows in memory become tables, or the message names what does not fit."""

from __future__ import annotations

from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

import numpy as np
import pandas as pd
import polars as pl
import pytest

from tondo.app.client.arrow_tables import to_arrow_table
from tondo.features.errors import BadInput

NAN = float("nan")


@pytest.mark.parametrize(
    ("rows", "columns"),
    [
        ([{"a": 1}, {"a": 2.5, "b": "x"}], {"a": [1.0, 2.5], "b": [None, "x"]}),
        ([{"a": NAN}, {"a": "x"}], {"a": [None, "x"]}),
        ({"a": [Decimal("1.5"), 2.5]}, {"a": [1.5, 2.5]}),
        ({"a": "xy", "b": 1}, {"a": ["xy"], "b": [1]}),
        (pd.Series([5, 6], pd.RangeIndex(2, name="id"), name="a"), {"a": [5, 6], "id": [0, 1]}),
        (pl.Series("a", [5]), {"a": [5]}),
        (pl.Series([{"a": 5}]), {"a": [5]}),
        (np.array([(1, "x")], [("a", "i4"), ("b", "U1")]), {"a": [1], "b": ["x"]}),
        ({"a": [NAN, "x"]}, {"a": [None, "x"]}),
        (pd.DataFrame({"a": ["x", NAN], "b": [1.5, NAN]}), {"a": ["x", None], "b": [1.5, None]}),
    ],
)
def test_rows_keep_all_columns_and_values(rows: Any, columns: dict[str, list[Any]]) -> None:
    """Later rows may have more columns, and pandas has NaN for a text that is missing."""
    assert to_arrow_table(rows).to_pydict() == columns


@pytest.mark.parametrize(
    ("rows", "what"),
    [
        ([{"a": "x"}, {"a": 46}], "column 'a', row 2: 46 has a different type"),
        (
            pd.DataFrame([{"a": "x"}] * 5 + [{"a": 46}]),
            "column 'a', row 6: 46 has a different type",
        ),
        ([{"a": 1}, {"a": 2**70}], "column 'a', row 2: 1180591620717411303424 is not"),
        ({"a": [datetime(2025, 1, 1, tzinfo=UTC), 5]}, "column 'a', row 2: 5 has a different type"),
        ({"a": [1, 2], "b": [1]}, "column 'b' has 1 values, but 'a' has 2"),
        ({"a": "xy", "b": [1, 2]}, "'a' is a single value"),
        ([("a", 1)], "invalid row: expected a mapping, got ('a', 1)"),
        (pl.LazyFrame({"a": [1]}).select("b"), "rows of type LazyFrame"),
        (pd.DataFrame([[1, 2]], columns=["a", "a"]), "duplicate column 'a'"),
        (5, "rows of type int"),
    ],
)
def test_non_tabular_rows_are_rejected(rows: Any, what: str) -> None:
    """The message names the column, the row and the value."""
    with pytest.raises(BadInput) as error:
        to_arrow_table(rows)
    assert what in error.value.what
