"""Evaluates feature code on four events around a change of clocks in New York."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import tondo.features as f
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data

AT = datetime(2024, 3, 12, 3, tzinfo=UTC)
ROWS = [
    {"k": "a", "t": AT - timedelta(4 - day), "x": x, "n": n, "s": s, "b": day != 1}
    for day, (x, n, s) in enumerate([(1.0, 1, "a"), (2.0, 2, "c"), (4.0, 10, "a"), (9.0, 2, "e")])
]
SCHEMA = {name: type(value) for name, value in ROWS[0].items()}
SOURCE = f.Source("e", table="lake.e", event_time="t", schema=SCHEMA)
_NAMES = {
    **{name: f.col(name) for name in SCHEMA},
    "f": f,
    "days": f.days,
    "hours": f.hours,
    "datetime": datetime,
    "now": f.query_time(),
    "gap": f.col("t") - f.previous(f.col("t")),
    "NY": "America/New_York",
}


def parse(code: str) -> Any:
    """Builds a feature, with each column as a variable."""
    return eval(code, dict(_NAMES))


def view(source: f.Source = SOURCE, /, **codes: str) -> f.FeatureView:
    """Builds a view, and checks that storing and loading it changes nothing."""
    features = {name: parse(code) for name, code in codes.items()}
    result = f.FeatureView("v", entity=f.Entity("k", key="k"), source=source, features=features)
    assert from_data(to_data(result)).fingerprint == result.fingerprint
    return result


def value(code: str, **other_features: str) -> Any:
    """Returns a feature's value one day after the last event."""
    return view(r=code, **other_features).test(ROWS, AT)["r"]
