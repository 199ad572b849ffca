"""Rows that carry features of other entities: every engine gives what the naive oracle gives."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.history import plain, same, spine_of
from tests.support.features.oracle import joined
from tondo.features import (
    Entity,
    FeatureService,
    FeatureView,
    Parquet,
    Source,
    col,
    count,
    last,
    mean,
    ref,
)
from tondo.features import sum as total
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.views import joined_views
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.join import join_table, run_join
from tondo.features.offline.joining import engine, joined_events
from tondo.features.offline.joining.engine import thread_runner
from tondo.features.offline.lake import Lake, source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.tables import lake_events
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.reader import FeatureReader
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.features.testing import ManualClock

Event = dict[str, Any]
TIMED = {"id": str, "at": "time", "known": "time"}
INNER = {"item": int, "shop": str, "price": float, **TIMED}
OUTER = {"user": str, "bought": int, "shop": str, "n": int, **TIMED}
TIMES = st.one_of(st.integers(0, 12).map(lambda n: n * 1_500), st.integers(0, 18_000))
ITEMS, SHOPS = st.sampled_from([1, 1, 1, 2, None]), st.sampled_from(["s", "s", "t", None])
IDS = st.one_of(st.none(), st.sampled_from("abcd"))
PRICES = st.one_of(st.none(), st.sampled_from([0.1, 0.2, -0.0, 1e300, 1.0, -9.0]))
INNERS = st.lists(st.fixed_dictionaries({"item": ITEMS, "shop": SHOPS, "price": PRICES, "id": IDS,
                                         "at": TIMES, "known": TIMES}), max_size=12)  # fmt: skip
USERS = st.sampled_from(["u", "u", "v", None])
OUTERS = st.lists(st.fixed_dictionaries({"user": USERS, "bought": ITEMS, "shop": SHOPS,
                                         "n": st.integers(-3, 3), "id": IDS, "at": TIMES,
                                         "known": TIMES}), max_size=12)  # fmt: skip


def service(event_id: str | None, lateness: int | None, at: Parquet | None = None) -> ServicePlan:
    """Features of users over the prices and shops of what they bought, as of then."""
    changes = Source("changes", table="lake.changes", event_time="at", available_at="known",
                     schema=INNER, event_id=event_id, lateness=lateness)  # fmt: skip
    changes = changes if at is None else replace(changes, table="", at=at)
    item, shop = Entity("item", key="item", type=int), Entity("shop", key="shop")
    prices = FeatureView("prices", entity=item, source=changes, ttl=9_000, features={
        "price": last(col("price")), "recent": mean(col("price")).over(6_000),
        "double": ref("price") * 2, "n": count(),
    })  # fmt: skip
    shops = FeatureView("shops", entity=shop, source=changes, features={"sum": total(col("price"))})
    bought = Source("bought", table="lake.bought", event_time="at", available_at="known",
                    schema=OUTER, event_id=event_id, lateness=lateness,
                    joins=[prices.as_("thing", key={"item": "bought"}), shops])  # fmt: skip
    user = Entity("user", key="user")
    taste = FeatureView("taste", entity=user, source=bought, features={
        "mean": mean(col("thing__price")).over(12_000), "double": last(col("thing__double")),
        "known": total(col("thing__n")), "dear": count().where(col("thing__recent") > 0),
        "shops": total(col("shops__sum")), "n": total(col("n")),
    })  # fmt: skip
    return resolve(Library.from_definitions([taste]), FeatureService("s", [taste]))


def filled(lake: Lake, plan: ServicePlan, events: dict[str, list[Event]]) -> Lake:
    """The lake with the events of every source."""
    (bought,) = {view.view.source for view in plan.views}
    (changes,) = {one.view.source for one in joined_views(bought)}
    for source in (bought, changes):
        lake.create(source_table_spec(source))
        lake.append(source.table, events_table(source, events[source.name]))
    return lake


@given(INNERS, OUTERS, st.sampled_from([None, "id"]), st.sampled_from([None, 5_000]),
       st.lists(TIMES, min_size=1, max_size=4), st.booleans(), st.booleans())  # fmt: skip
def test_joins_agree_with_the_oracle(
    changes: list[Event],
    bought: list[Event],
    event_id: str | None,
    lateness: int | None,
    times: list[int],
    inclusive: bool,
    are_few: bool,
) -> None:
    """Late, repeated and simultaneous events on both sides, at any time."""
    plan, events = service(event_id, lateness), {"changes": changes, "bought": bought}
    lake = filled(MemoryLake(), plan, events)
    rows = [{"user": user} for user in ("u", "v", None) for _ in times]
    moments = times * 3
    spine = spine_of(plan, rows, moments)
    with patch.object(joined_events, "MAX_IN_MEMORY_EVENTS", len(changes) if are_few else -1):
        answers = join_table(
            plan, lake, spine, time_column=REQUEST_TIME_COLUMN, inclusive=inclusive
        )
    expected = [joined(plan, events, r, q, inclusive) for r, q in zip(rows, moments, strict=True)]
    for output in plan.outputs:
        got = plain(answers.column(output.column))
        assert same(got, [row[output.column] for row in expected]), output.column


@pytest.mark.thorough
@given(INNERS, OUTERS, st.sampled_from([None, "id"]), st.integers(8_000, 20_000),
       st.integers(0, 5_000))  # fmt: skip
def test_tails_agree_with_the_oracle(
    changes: list[Event], bought: list[Event], event_id: str | None, cut: int, later: int
) -> None:
    """Online values are those of everything that was known before the cut."""
    plan, events = service(event_id, None), {"changes": changes, "bought": bought}
    lake, store, now = filled(MemoryLake(), plan, events), MemoryStore(), cut + later
    materialize(plan.views[0].view, lake, store, cut, now=now)
    reader = FeatureReader(plan, store, cache_us=0, clock=ManualClock(now))
    before = {**events, "bought": [row for row in bought if row["known"] < cut]}
    for user in ("u", "v"):
        (served,) = reader.read([{"user": user}], [now])
        expected = joined(plan, before, {"user": user}, now)
        assert same(served.values, [expected[output.column] for output in plan.outputs])


def shop(folder: Path, appends: int = 1) -> tuple[ServicePlan, Lake, pa.Table]:
    """A plan, a lake with some hundred events in files, and a spine."""
    plan = service("id", None)
    changes = [{"item": n % 5, "shop": "s", "price": n / 3, "id": f"{n}", "at": 50 * n,
                "known": 50 * n + n % 7} for n in range(400)]  # fmt: skip
    bought = [{"user": f"{n % 9}", "bought": n % 6, "shop": "s", "n": n, "id": f"{n % 350}",
               "at": 49 * n, "known": 49 * n + n % 9} for n in range(400)]  # fmt: skip
    lake = IcebergLake(folder / "lake")
    for n in range(appends):
        filled(lake, plan, {"changes": changes[n::appends], "bought": bought[n::appends]})
    rows, times = [{"user": f"{n % 10}"} for n in range(100)], [200 * n for n in range(100)]
    return plan, lake, spine_of(plan, rows, times)


def test_a_staged_join_is_the_same(tmp_path: Path) -> None:
    """Joins that are too large for memory first write the joined rows to files."""
    (plan, lake, spine), out = shop(tmp_path), tmp_path / "out.parquet"
    report = run_join(
        plan,
        lake,
        spine,
        out,
        thread_runner(),
        2,
        time_column=REQUEST_TIME_COLUMN,
        always_staged=True,
    )
    assert sorted(report.snapshots) == ["lake.bought", "lake.changes"]
    assert pq.read_table(out).equals(join_table(plan, lake, spine, time_column=REQUEST_TIME_COLUMN))


def test_many_events_are_read_once_for_all_pieces(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise ten times the data would take a hundred times as long. No scratch file stays."""
    plan, lake, spine = shop(tmp_path, appends=4)
    expected = join_table(plan, lake, spine, time_column=REQUEST_TIME_COLUMN)
    (scratch := tmp_path / "scratch").mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(scratch))
    monkeypatch.setattr(lake_events, "_MAX_BATCH_ROWS", 1)
    monkeypatch.setattr(joined_events, "MAX_IN_MEMORY_EVENTS", 0)
    monkeypatch.setattr(engine, "IN_MEMORY_ROWS", 0)
    with patch.object(lake, "files", wraps=lake.files) as listed:
        assert join_table(plan, lake, spine, time_column=REQUEST_TIME_COLUMN).equals(expected)
    assert sorted(call.args[0] for call in listed.mock_calls) == ["lake.bought", "lake.changes"]
    before_all = spine_of(plan, [{"user": "1"}], [-1])
    assert join_table(plan, lake, before_all, time_column=REQUEST_TIME_COLUMN)[
        "taste__mean"
    ].to_pylist() == [None]
    assert not list(scratch.iterdir())


def test_the_joined_table_may_be_outside(tmp_path: Path) -> None:
    """Its size is not known, so it is joined like a large one."""
    plan, lake, spine = shop(tmp_path)
    (folder := tmp_path / "changes").mkdir()
    pq.write_table(lake.scan("lake.changes", columns=list(INNER)), folder / "all.parquet")
    outside = join_table(
        service("id", None, Parquet(folder)), lake, spine, time_column=REQUEST_TIME_COLUMN
    )
    assert outside.equals(join_table(plan, lake, spine, time_column=REQUEST_TIME_COLUMN))
