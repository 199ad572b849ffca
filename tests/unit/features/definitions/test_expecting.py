"""Rules for the rows of a source: what breaks one is set aside or counted, however it came."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from tests.conftest import Tondo
from tondo.app.installation.compose import open_platform
from tondo.app.monitoring.alerts.service.expected_data import expectation_alerts
from tondo.features import (
    DefinitionError,
    Entity,
    Expect,
    FeatureView,
    Source,
    col,
    hours,
    last,
    query_time,
)
from tondo.features.offline.ingest import REASON_COLUMN, ingest
from tondo.features.offline.memory import MemoryLake
from tondo.features.stream.classifier import EventClassifier
from tondo.features.stream.log import Event

NOW = 1_735_689_600_000_000
RULES = {
    "the amount is positive": col("amount") > 0,
    "the shop is known": col("shop").is_in(["a", "b"]),
}
ROWS: list[dict[str, Any]] = [
    {"shop": "a", "amount": 1.0},
    {"shop": "a", "amount": 0.0},
    {"shop": "c", "amount": -1.0},
    {"shop": "c", "amount": 5.0},
    {"shop": None, "amount": None},
]
REASONS = [None, "the amount is positive", "the amount is positive", "the shop is known", None]
DEFINITIONS = """
from datetime import datetime
import tondo.features as f

sales = f.Source(
    "sales", table="lake.sales", event_time="at", owner="eta",
    schema={"at": datetime, "amount": float},
    expect=f.Expect({"positive": f.col("amount") > 0}, most=0.1, daily=(3, 9), fresh=f.hours(2)),
)
"""


def source(**more: Any) -> Source:
    """A streamed source with these rules."""
    schema = {"at": "time", "shop": str, "amount": float}
    return Source("sales", table="lake.sales", stream="s", event_time="at", schema=schema, **more)


@pytest.mark.parametrize("keep", [False, True])
def test_files_and_streams_agree(tmp_path: Path, keep: bool) -> None:
    """Null breaks no rule; the first broken one is the reason."""
    made, lake, file = source(expect=Expect(RULES, keep=keep)), MemoryLake(), tmp_path / "sales.csv"
    cells = [",".join("" if v is None else str(v) for v in row.values()) for row in ROWS]
    file.write_text("\n".join(["at,shop,amount", *(f"2025-01-01T00:00:00Z,{c}" for c in cells)]))
    report = ingest(lake, made, [file])
    events = [Event(n, NOW + n, {"at": NOW, **row}) for n, row in enumerate(ROWS)]
    block = EventClassifier(made, 0, quarantined={})(events)
    expected = [f"not as expected: {reason}" for reason in REASONS if reason]
    letters = lake.scan("lake.sales_dead_letters")
    assert sorted(letters[REASON_COLUMN].to_pylist()) == sorted(expected)
    assert block.letters("s")[REASON_COLUMN].to_pylist() == expected
    accepted = [row["amount"] for row, why in zip(ROWS, REASONS, strict=True) if keep or not why]
    assert lake.scan("lake.sales")["amount"].to_pylist() == accepted
    assert block.accepted_events["amount"].to_pylist() == accepted
    assert (report.rows, report.refused) == (len(accepted), 5 - len(accepted))
    assert any("but were loaded" in str(remark) for remark in report.remarks) == keep


def test_rules_do_not_change_what_a_view_means() -> None:
    """Nothing has to be computed again after a new one."""
    customer, features = Entity("shop", key="shop"), {"amount": last(col("amount"))}
    plain, ruled = (
        FeatureView("sold", entity=customer, source=source(expect=rules), features=features)
        for rules in (None, RULES)
    )
    assert plain != ruled
    assert plain.fingerprint == ruled.fingerprint


@pytest.mark.parametrize(
    ("rules", "said"),
    [
        ({"x": col("amount") + 1}, "must be a boolean expression"),
        ({"x": col("amnt") > 1}, "column 'amnt' not found"),
        ({"x": query_time() > col("at")}, "the request time"),
    ],
    ids=["a number", "no such column", "the time"],
)
def test_wrong_rules_are_refused(rules: Mapping[str, Any], said: str) -> None:
    """When they are defined."""
    with pytest.raises(DefinitionError, match=said):
        source(expect=rules)
    with pytest.raises(DefinitionError, match=r"not a valid .+ range"):
        Expect(daily=(9, 3))


def test_broken_rules_raise_an_alert(tondo: Tondo, tmp_path: Path) -> None:
    """It names who owns the source; few enough rows that break one do not count."""
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "definitions.py").write_text(DEFINITIONS)
    assert tondo("apply", tmp_path / "shop", "--yes").code == 0
    platform = open_platform()
    assert [*expectation_alerts(platform)] == []

    def load(name: str, *amounts: int) -> list[str]:
        file = tmp_path / name
        file.write_text("\n".join(["at,amount", *(f"2025-01-01T00:00:00Z,{a}" for a in amounts)]))
        assert tondo("features", "ingest", "sales", file).code == 0
        return [alert.text for alert in expectation_alerts(platform)]

    assert load("1.csv", *range(20), -1) == []
    assert load("2.csv", -2, -3) == ["4 of 23 rows in the last day violated expectations (eta)"]
    clock = platform.clock.now() + hours(30)
    later = open_platform()
    object.__setattr__(later, "clock", type("Later", (), {"now": lambda _: clock})())
    (alert,) = expectation_alerts(later)
    assert (
        "0 rows arrived in the last day, expected 3 to 9; no rows have arrived for more than 2h"
        in alert.text
    )
