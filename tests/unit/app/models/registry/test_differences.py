"""Differences between resources, field by field, and the command that shows them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tests.conftest import Tondo
from tondo.app.catalog.difference_text import format_differences
from tondo.app.catalog.differences import diff_resources
from tondo.app.catalog.resources import Resource, make, resource_from_definition
from tondo.features import Entity, FeatureService, FeatureView, Source, col, last


def lines(old: Resource | None, new: Resource | None) -> list[str]:
    """What a terminal shows of the differences."""
    return format_differences([each.data() for each in diff_resources(old, new)])


def test_fields_are_shown_as_they_are_written() -> None:
    """Durations have units, parts of parts have their place, and what is empty is absent."""
    old = make("Project", "p", {"retention": "7d"}, labels={"team": "a"})
    new = make("Project", "p", {"retention": "14d", "slo": {"p99_ms": 20}, "owner": "eta"})
    assert lines(old, new) == [
        "spec.owner: eta",
        "spec.slo.p99_ms: 50.0 -> 20.0",
        "spec.retention: 7d -> 14d",
        "metadata.labels.team: a -> (removed)",
    ]
    assert lines(new, new) == []


def test_features_are_shown_as_formulas() -> None:
    """Of a view its expressions, and of a service the views that come and go."""
    card = Entity("card", key="card")
    paid = Source("paid", table="lake.paid", event_time="at", schema={"card": str, "at": "time"})

    def service(expression: Any, *more: str) -> tuple[Resource, Resource]:
        view = FeatureView("v", entity=card, source=paid, features={"x": expression}, ttl=5_000_000)
        return resource_from_definition(view), resource_from_definition(
            FeatureService("s", [view, "w:a", *more])
        )

    view, reader = service(last(col("at")))
    other, wider = service(last(col("card")), "w:b")
    assert lines(view, other) == ["features.x: last(at) -> last(card)"]
    assert lines(reader, wider) == ["views: + w:b"]
    assert "ttl: 5s" in lines(None, view)


def test_long_values_stand_below_each_other() -> None:
    """A pair that does not fit on a line takes one line each."""
    old, new = (make("Project", "p", {}, description=letter * 60) for letter in "ab")
    assert lines(old, new) == ["metadata.description:", f"  - {'a' * 60}", f"  + {'b' * 60}"]


def test_diff_tells_a_script_by_its_exit_code(tondo: Tondo, shop: Path) -> None:
    """0 is no difference, 1 is one, and 2 is a project that cannot be read."""
    created = tondo("diff", shop)
    assert created.code == 1
    assert "+ Deployment/fraud  new\n    spec.family: shop.fraud\n" in created.out
    tondo("apply", shop, "--yes")
    assert (tondo("diff", shop).code, tondo("diff", shop).out) == (0, "no difference\n")

    definitions = shop / "definitions.py"
    definitions.write_text(definitions.read_text().replace("count_3h", "count"))
    changed = tondo("diff", shop, "-o", "json")
    view, service = changed.data["changes"]
    assert changed.code == 1
    assert view["fields"] == [
        {"field": "features.count", "old": None, "new": "count().over(3h)"},
        {"field": "features.count_3h", "old": "count().over(3h)", "new": None},
    ]
    assert (service["fields"], service["parts"]) == ([], ["FeatureView/spending"])

    definitions.write_text("broken(")
    wrong = tondo("diff", shop)
    assert (wrong.code, wrong.out) == (2, "")
    assert "definitions.py:1" in wrong.err
