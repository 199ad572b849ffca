"""A key of another type finds its entry or is refused."""

from __future__ import annotations

from typing import Any

import pytest

import tondo.features as f
from tests.support.features.four_events import AT, parse, value, view
from tondo.features.definitions.library import Library, resolve
from tondo.features.language.compile_row import compile_row
from tondo.features.values.timestamps import to_epoch_micros

LOOKUPS = [
    ("f.histogram(x)", ".get(2)", 1),
    ("f.histogram(x)", ".contains(2)", True),
    ("f.histogram(x)", ".get(now.month() + 1)", 1),
    ("f.count().by(n)", ".get(2.0)", 2),
    ("f.count().by(n)", ".get('2')", 2),
    ("f.count().by(n)", ".get((now.day() / 5).floor())", 2),
    ("f.count().by(n)", ".contains(now.day() / 5)", False),
    ("f.count().by(n)", ".contains(now.day() / 0)", None),
    ("f.count().by(n)", ".get(now.day() * 1e30, -1)", -1),
    ("f.count().by(b)", ".get(1)", 3),
    ("f.histogram(gap)", ".get(days(1))", 3),
    ("f.count().by(gap.cast(int))", ".get(days(1))", 3),
    ("f.count().by(t.truncate('day'))", ".get(now.truncate('day') - days(1))", 1),
]


@pytest.mark.sampled
@pytest.mark.parametrize(("entries", "lookup", "expected"), LOOKUPS)
def test_keys_are_converted(entries: str, lookup: str, expected: Any) -> None:
    assert value(entries + lookup) == expected
    assert value(f"f.ref('alias'){lookup}", m=entries, alias="f.ref('m')") == expected
    request = f.RequestView("q", {}, {"r": parse(f"f.ref('v:m'){lookup}")})
    assert request.test({"v:m": value(entries)}, AT) == {"r": expected}
    service = f.FeatureService("s", [view(m=entries), request])
    (plan,) = resolve(Library.from_definitions([service]), service).requests
    compute = compile_row(plan.derived[0][1], plan.schema)
    assert compute({"@v:m": value(entries)}, to_epoch_micros(AT)) == expected


def test_nested_maps_and_keys_from_other_maps() -> None:
    assert value("f.histogram(x).by(n)[2.0][9]") == 1
    assert value("f.histogram(x).by(n).values()[0][1]") == 1
    assert value("f.last(s).by(t).get(f.sum(n).by(t).arg_max())") == "a"
    assert value("f.histogram(n * hours(12)).get(f.last(gap))") == 2


@pytest.mark.parametrize(
    "code",
    [
        "f.count().by(t).get('2024-03-10')",
        "f.count().by(t).contains('2024-03-10')",
        "f.count().by(t).get(now.strftime('%F'))",
        "f.count().by(t.strftime('%F')).get(now)",
        "f.count().by(b).get('True')",
        "f.count().by(b).get(2)",
        "f.count().by(n).get(2.5)",
        "f.count().by(n).get(days(1))",
        "f.histogram(x).get('2')",
    ],
)
def test_keys_that_cannot_match_are_refused(code: str) -> None:
    with pytest.raises(f.DefinitionError, match=r"cannot (find|combine)"):
        value(code)
