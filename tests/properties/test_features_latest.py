"""Views of latest values, which are answered by binary search, agree with the oracle."""

from __future__ import annotations

from dataclasses import replace
from functools import cache
from typing import Any

import pyarrow as pa
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.engines import MOMENTS, OPTIONS, A, B, events, view
from tests.support.features.history import plain, same
from tests.support.features.oracle import answer
from tondo.features import col, last, query_time, ref
from tondo.features.batch.kernel import AS_OF_COLUMN, LatestValueIndex, features_as_of
from tondo.features.batch.latest import has_only_latest_values
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.plan import ViewPlan
from tondo.features.values.dtypes import to_arrow


@cache
def latest_plan(**options: Any) -> ViewPlan:
    """Latest values of every type, with filters, failures and derived features."""
    columns = ("x", "n", "s", "flag", "at", "vector", "tags", "clicks")
    features = {
        **{f"last_{name}": last(col(name)) for name in columns},
        "filtered": last(col("x")).where(col("flag")),
        "value_fails": last(col("n") * 2),
        "filter_fails": last(col("s")).where(col("n") + 1 > 0),
        "age": query_time() - ref("last_at"),
        "filled": ref("value_fails").fill_null(7),
    }
    latest_view = replace(view(**options), features=features)
    return ViewPlan.from_view("v", latest_view, ("a", "b"), tuple(features))


@given(
    rows=events(),
    queries=st.lists(st.tuples(A, B, MOMENTS), max_size=8),
    options=OPTIONS,
    inclusive=st.booleans(),
    is_delayed=st.booleans(),
    resolution=st.sampled_from([1, 9_000]),
)
def test_latest_values_equal_the_oracle(
    rows: list[dict[str, Any]],
    queries: list[tuple[Any, Any, Any]],
    options: dict[str, Any],
    inclusive: bool,
    is_delayed: bool,
    resolution: int,
) -> None:
    """Every value and error, with and without an index. A coarse resolution produces many ties."""
    for row in rows:
        at, known = (t and t - t % resolution for t in (row["at"], row["known"]))
        row.update(at=at, known=known if is_delayed else at)
    queries = [*queries, *((row["a"], row["b"], row["known"]) for row in rows[:4])]
    plan = latest_plan(**options)
    assert has_only_latest_values(plan)
    schema = pa.schema({"a": pa.string(), "b": pa.int64(), AS_OF_COLUMN: to_arrow("time")})
    spine = pa.table([[query[i] for query in queries] for i in range(3)], schema=schema)
    table = events_table(plan.view.source, rows)
    table = pa.concat_tables([table[:3], table[3:]])
    expected = [answer(plan, rows, (a, b), time, inclusive) for a, b, time in queries]
    for result in (
        features_as_of(plan, table, spine, inclusive=inclusive),
        LatestValueIndex(plan, table).features_as_of(spine, inclusive=inclusive),
    ):
        for name in plan.features:
            assert same(plain(result.columns[name]), [row[name][0] for row in expected]), name
            errors = result.errors.get(name, [False] * len(queries))
            assert list(errors) == [row[name][1] == "error" for row in expected], name
