"""Materialization calls a Python function for as few events as it can."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import tondo.features as f
from tests.support.features.function_streams import CLICKS, RAISES, START, USER, Switch, plan_of
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.mistakes.drafts import draft_warnings
from tondo.features.offline.checks.text_constants import view_constant_remarks
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.loading import incremental
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.reader import FeatureReader
from tondo.features.testing import ManualClock
from tondo.features.user_code.failures import FunctionUnavailable

pytestmark = pytest.mark.thorough
SOURCE, N = replace(CLICKS, stream=None), f.col("n")


class Table:
    """A view of one entity, whose event n happens in second n."""

    def __init__(self, **features: Any) -> None:
        self.view = f.FeatureView("v", entity=USER, source=SOURCE, features=features)
        self.lake, self.store, self.cut = MemoryLake(), MemoryStore(), START
        self.lake.create(source_table_spec(SOURCE))

    def refresh(self, *numbers: int) -> None:
        times = {n: START + n * 1_000_000 for n in numbers}
        rows = [{"id": str(n), "k": "a", "n": n, "at": t, "known": t} for n, t in times.items()]
        self.lake.append(SOURCE.table, events_table(SOURCE, rows))
        self.cut = max(self.cut, *times.values()) + 1
        materialize(self.view, self.lake, self.store, self.cut, now=self.cut)

    def values(self) -> list[Any]:
        clock = ManualClock(self.cut)
        reader = FeatureReader(plan_of(self.view), self.store, cache_us=0, clock=clock)
        return reader.read([{"k": "a"}], [self.cut])[0].values


def test_a_refresh_computes_only_new_events_however_many(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(incremental, "_ALWAYS_INCREMENTAL_ROWS", 0)
    switch = Switch(tmp_path)
    table = Table(total=f.sum(switch.double(N)), low=f.min(switch.double(N)).over(f.seconds(12)))
    table.refresh(*range(20))
    assert switch.pop_calls() == [*range(20)]
    table.refresh(*range(15, 50))
    assert switch.pop_calls() == [*range(20, 50)]
    assert table.values() == [2_450, 74]


def test_events_outside_the_windows_are_not_computed(tmp_path: Path) -> None:
    switch = Switch(tmp_path)
    table = Table(
        newest=f.sum(switch.double(N)).where(N < 20).over(f.events(2)),
        recent=f.sum(switch.double(N)).where(N != 99).over(f.seconds(2)),
        events=f.count(),
    )
    table.refresh(*range(100))
    assert (switch.pop_calls(), table.values()) == ([18, 19, 97, 98], [74, 390, 100])


def test_previous_recomputes_the_history_only_after_a_backfill(tmp_path: Path) -> None:
    switch = Switch(tmp_path)
    table = Table(step=f.max(switch.double(N) - f.previous(switch.double(N))))
    table.refresh(1, 2, 10)
    switch.pop_calls()
    table.refresh(11, 12)
    assert (switch.pop_calls(), table.values()) == ([10, 11, 12], [16])
    table.refresh(6)
    assert table.values() == [8]


def test_derived_features_and_remarks_need_no_calls(tmp_path: Path) -> None:
    switch = Switch(tmp_path)
    table = Table(is_two=switch.double(f.last(N)).cast(str) == "two")
    table.refresh(1, 2)
    view_constant_remarks(table.view, table.lake)
    assert switch.pop_calls() == []


def test_an_unavailable_function_leaves_the_current_version(tmp_path: Path) -> None:
    switch = Switch(tmp_path)
    table = Table(total=f.sum(switch.double(N)))
    table.refresh(1)
    switch.set("unavailable")
    with pytest.raises(FunctionUnavailable, match="no model"):
        table.refresh(2)
    assert table.values() == [2]
    switch.set("")
    table.refresh(3)
    assert table.values() == [12]


def test_a_function_that_fails_for_every_row_replaces_no_version(tmp_path: Path) -> None:
    path = str(tmp_path / "limit")

    @f.function
    def checked(n: int) -> int:
        if n >= int(Path(path).read_text()):
            raise ValueError(n)
        return n

    def reload(limit: int) -> tuple[str, ...]:
        Path(path).write_text(str(limit))
        cut = table.cut
        outcome = materialize(table.view, table.lake, table.store, cut, now=cut, full=True)
        return [*map(str, outcome.remarks)]

    Path(path).write_text("30")
    table = Table(total=f.sum(checked(N)))
    table.refresh(*range(30))
    with pytest.raises(FunctionUnavailable, match="raised ValueError and worked for no row"):
        reload(0)
    assert table.values() == [435]
    (remark,) = reload(1)
    assert "tondo features materialize v --full" in remark
    assert "Correct the data" not in remark
    assert (reload(30), table.values()) == ([], [435])


def test_features_that_never_recover_from_a_failure_get_a_warning(tmp_path: Path) -> None:
    double = Switch(tmp_path).double
    result = double(f.when(N == 2, RAISES, N))
    table = Table(
        oldest=f.first(result),
        newest=f.last(result),
        windowed=f.last(result).over(f.events(1)),
        outside=double(f.last(N)),
    )
    table.refresh(1, 2, 3)
    assert [value is None for value in table.values()] == [True, True, False, False]
    oldest, newest = draft_warnings([table.view])
    assert "oldest has no window" in str(oldest)
    assert ".over(events(1))" in str(newest)
