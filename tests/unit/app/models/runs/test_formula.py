"""Features and lengths of time written as people write them."""

from __future__ import annotations

import pytest

from tondo.features import col, count, hours, last, mean, query_time, ref
from tondo.features.durations import days, milliseconds, minutes
from tondo.features.language.feature_text import duration, format_feature


@pytest.mark.parametrize(
    ("feature", "text"),
    [
        (count().over(hours(24)), "count().over(1d)"),
        (mean(col("x") > 15.0).over(minutes(90)), "mean((x > 15.0)).over(90min)"),
        (last(col("x")), "last(x)"),
        (ref("a") / ref("b"), "(@a / @b)"),
        (query_time() - col("t"), "(query_time() - t)"),
    ],
)
def test_features_are_written_as_people_define_them(feature: object, text: str) -> None:
    """One line, close to the code that made it."""
    assert format_feature(feature).replace("@", "") == text.replace("@", "")  # type: ignore[arg-type]


def test_lengths_of_time_take_their_largest_unit() -> None:
    """Whole units, down to µs."""
    lengths = (days(7), hours(25), minutes(90), milliseconds(1500), 1)
    assert [duration(us) for us in lengths] == ["7d", "25h", "90min", "1500ms", "1µs"]
