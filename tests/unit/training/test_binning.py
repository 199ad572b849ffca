"""Dividing values into segments."""

from __future__ import annotations

import numpy as np
import pyarrow as pa
import pytest

from tondo.training.scoring.binning import fit_binning

RNG = np.random.default_rng(0)


def _matches(name, values):
    """Reads a segment's name as a person would."""
    match name.replace(",", "").split():
        case ["null"]:
            return np.isnan(values)
        case ["under", high]:
            return values < float(high)
        case [low, "or", "more"]:
            return values >= float(low)
        case [low, "to", "under", high]:
            return (values >= float(low)) & (values < float(high))
        case words:
            return (values >= float(words[0])) & (values <= float(words[-1]))


@pytest.mark.parametrize(
    "values",
    [
        RNG.normal(size=500) * 1e-7,
        RNG.normal(size=500) + 1e9,
        RNG.geometric(0.2, 500),
        RNG.integers(-5_000, 5_000, 500),
        np.append(np.zeros(900), RNG.lognormal(3, 2, 100)),
        np.append(RNG.normal(size=500), [np.nan, np.inf, -np.inf]),
        np.array([0.0, -0.0, 1.5, 2, 3, np.nan]),
    ],
)
def test_each_segment_has_exactly_the_rows_that_its_name_says(values):
    """Every row is in one segment."""
    column = pa.chunked_array([values])
    segments = fit_binning(column).split(column)
    assert 5 <= len(segments) <= 6
    assert sum(map(len, segments.values())) == len(values)
    for name, rows in segments.items():
        assert np.array_equal(rows, np.flatnonzero(_matches(name, values))), name


@pytest.mark.parametrize(
    ("values", "names"),
    [
        (
            [*range(103), None],
            ["under 20", "20 to 39", "40 to 59", "60 to 79", "80 or more", "null"],
        ),
        ([10, 2, None], ["2", "10", "null"]),
        (["null", None, "a"], ["a", "'null'", "null"]),
        ([True, False], ["False", "True"]),
        ([None], ["null"]),
        ([], []),
    ],
)
def test_names_are_round_and_ordered(values, names):
    """Missing values come last."""
    assert list(fit_binning(pa.array(values)).split(pa.array(values))) == names
