"""Spines with delayed labels omit immature rows and keep labels out of the next period."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

import pyarrow as pa
import pytest

from tests.support.app.labeled_shop import day, purchase_rows
from tondo import features as f
from tondo.features.definitions.library import Library, resolve
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.offline.lake import TableSpec
from tondo.features.offline.memory import MemoryLake
from tondo.features.values.timestamps import to_epoch_micros
from tondo.training import CanvasModel, Label, RandomSplit, RollingSplit, Spine, TimeSplit
from tondo.training.caching.keys import serialize_definition
from tondo.training.dataset import split_rows
from tondo.training.rows.label_gaps import split_with_gaps
from tondo.training.rows.labeled_spine import LabeledSpine, read_labeled_spine
from tondo.training.rows.spine import KNOWN_AT, LABEL

SCHEMA = {"customer_id": int, "at": datetime, "amount": float, "kind": str}
PURCHASES = f.Source("purchases", table="lake.purchases", event_time="at", schema=SCHEMA)
COUNT = Label(PURCHASES, f.count(), within=f.days(14), on="customer_id")
ROLLING = RollingSplit(f.days(70), f.days(14), f.days(21))
ROWS = purchase_rows()
EVENTS = ROWS.to_pylist()
END, WINDOW = EVENTS[-1]["at"], timedelta(days=14)


def define(split: Any = ROLLING, table: Any = PURCHASES, **options: Any) -> CanvasModel:
    spine = Spine(table, **{"label": COUNT, **options})
    return CanvasModel("shop.m", "inputs", spine, split, answer="value")


def read(model: CanvasModel, rows: pa.Table = ROWS, plans: Any = (), **more: Any) -> LabeledSpine:
    lake = MemoryLake()
    for name, table in {"purchases": rows, **more}.items():
        lake.create(TableSpec(f"lake.{name}", table.schema))
        lake.append(f"lake.{name}", table)
    return read_labeled_spine(model, lake, plans, now=to_epoch_micros(day(1000)))


def purchase_times() -> dict[int, list[datetime]]:
    times: dict[int, list[datetime]] = {}
    for event in EVENTS:
        times.setdefault(event["customer_id"], []).append(event["at"])
    return times


def test_an_event_is_not_its_own_outcome_and_immature_events_are_counted() -> None:
    spine, times = read(define(table="lake.purchases")), purchase_times()
    expected = [
        sum(row["at"] < t <= row["at"] + WINDOW for t in times[row["customer_id"]])
        for row in EVENTS
        if row["at"] + WINDOW <= END
    ]
    assert spine.rows[LABEL].to_pylist() == expected
    assert spine.immature == len(EVENTS) - len(expected)


def test_regular_rows_are_the_active_entities_on_each_monday() -> None:
    rows = read(define(every=timedelta(days=7), active_within=f.days(14))).rows
    assert rows.to_pylist() == [
        {
            "at": at,
            "customer_id": customer,
            KNOWN_AT: at + WINDOW,
            LABEL: sum(at <= t < at + WINDOW for t in times),
        }
        for at in map(day, range(0, 200, 7))
        for customer, times in sorted(purchase_times().items())
        if at + WINDOW <= END and any(at - WINDOW <= t < at for t in times)
    ]


def test_a_cohort_has_rows_after_its_last_signup() -> None:
    signups = replace(PURCHASES, name="signups", table="lake.signups")
    rows = read(define(table=signups, every=f.days(7)), signups=ROWS.slice(0, 100)).rows
    assert rows["at"][-1].as_py() == day(182)


@pytest.mark.parametrize(
    "split", [ROLLING, TimeSplit((day(0), day(90)), (day(90), day(130)), (day(130), day(200)))]
)
@pytest.mark.parametrize("options", [{}, {"label": "amount", "label_delay": WINDOW}])
def test_no_label_reaches_into_the_next_period(split: Any, options: Any) -> None:
    declared = define(split, **options)
    model, spine = split_with_gaps(declared, read(declared))
    train, validate, test = (t["at"].to_pylist() for t in split_rows(model, spine.rows).values())
    for rows, next_start in ((train, validate[0]), (validate, test[0]), (test, END)):
        assert WINDOW <= next_start - rows[-1] < WINDOW + timedelta(days=1)
    assert str(spine.notes[-1]).startswith("Gaps of 14d" if split is ROLLING else "Omitted")
    assert declared.with_settings(model.settings()).split.bounds() == model.split.bounds()


def test_too_little_history_says_how_much_is_needed() -> None:
    model = define()
    with pytest.raises(BadInput, match=r"only 60d.*more than 77d.*147d for the whole") as error:
        split_with_gaps(model, read(model, purchase_rows(0, 60)))
    assert "at least 18d more" in error.value.hint
    split_with_gaps(model, read(model, purchase_rows(0, 78)))


def test_a_period_shorter_than_the_label_is_refused() -> None:
    model = define(TimeSplit((day(0), day(90)), (day(90), day(99)), (day(99), day(200))))
    with pytest.raises(BadInput, match="no row of the validate period"):
        split_with_gaps(model, read(model))


def test_a_random_split_must_not_separate_overlapping_windows() -> None:
    by_row = RandomSplit(("customer_id", "at"))
    for model in (define(RandomSplit("customer_id")), define(by_row, every=f.days(14))):
        split_with_gaps(model, read(model))
    model = define(by_row, every=f.days(7))
    with pytest.raises(BadInput, match="overlapping label windows"):
        split_with_gaps(model, read(model))


def test_a_stray_time_does_not_mature_a_label_column() -> None:
    rows = pa.Table.from_pylist([*EVENTS, {**EVENTS[0], "at": day(900)}])
    spine = read(define(label="amount", label_delay=WINDOW), rows)
    assert spine.complete_until == to_epoch_micros(END)
    spine = read(define(label="amount", label_delay=WINDOW, complete_until=day(220)), rows)
    assert spine.immature == 1


def test_the_gap_covers_most_varying_delays_and_slower_labels_are_dropped() -> None:
    delays = [None, 60, *[3] * 30, *[1] * 18] * 100
    times = [d and row["at"] + timedelta(days=d) for row, d in zip(EVENTS, delays, strict=False)]
    rows = ROWS.append_column("settled", pa.array(times))
    declared = define(table="lake.purchases", time="at", label="amount", label_known_at="settled")
    model, spine = split_with_gaps(declared, read(declared, rows))
    train, validate, _ = split_rows(model, spine.rows).values()
    assert max(train[KNOWN_AT].to_pylist()) <= validate["at"][0].as_py()
    assert "Gaps of 3d" in str(spine.notes[1])
    assert f"Omitted {times.count(None)} row(s) that have a label but no" in str(spine.remarks[0])


@pytest.mark.parametrize("split", [ROLLING, RandomSplit("customer_id")])
def test_the_newest_rows_are_omitted_while_only_quick_outcomes_are_known(split: Any) -> None:
    """Toys settle after two days and the others after 25, so the last weeks have only toys."""
    times = [row["at"] + timedelta(days=2 if row["kind"] == "toys" else 25) for row in EVENTS]
    rows = ROWS.append_column("settled", pa.array([t if t <= END else None for t in times]))
    options = {"table": "lake.purchases", "time": "at", "label_known_at": "settled"}
    declared = replace(define(split, label=f.col("kind") == "toys", **options), refit="all")
    _, spine = split_with_gaps(declared, read(declared, rows))
    used_times = spine.rows["at"].to_pylist()
    assert END - timedelta(days=26) < max(used_times) <= END - timedelta(days=25)
    assert len(used_times) == sum(min(used_times) <= e["at"] <= max(used_times) for e in EVENTS)
    assert "only the quick outcomes" in str(spine.notes[1])


def test_a_run_for_a_past_date_gets_only_the_labels_known_then() -> None:
    times = [row["at"] + timedelta(days=row["amount"]) for row in EVENTS]
    model = define(table="lake.purchases", time="at", label="amount", label_known_at="settled")
    spine = read(model, ROWS.append_column("settled", pa.array(times)))
    known_times = spine.known_by(to_epoch_micros(day(100))).rows[KNOWN_AT].to_pylist()
    assert known_times == [time for time in times if time <= day(100)]


def test_only_corrections_before_the_label_is_complete_replace_a_row() -> None:
    schema = {"at": datetime, "seen": datetime, "amount": float, "old": bool}
    source = replace(PURCHASES, schema=schema, available_at="seen", before_image="old")
    changes = [(0, 0, 1.0, False), (0, 5, 1.0, True), (0, 5, 2.0, False)]
    changes += [(1, 1, 3.0, False), (1, 30, 3.0, True), (2, 40, 4.0, False)]
    rows = [dict(zip(schema, (day(a), day(b), *rest), strict=True)) for a, b, *rest in changes]
    model = define(table=source, label="amount", label_delay=WINDOW, complete_until=day(50))
    spine = read(model, pa.Table.from_pylist(rows))
    assert spine.rows[LABEL].to_pylist() == [2, 3, 4]
    assert spine.rows[KNOWN_AT].to_pylist() == [day(14), day(15), day(40)]
    assert str(spine.remarks[0]).startswith("1 row(s) of purchases were corrected")


def test_features_that_see_a_delayed_label_are_reported() -> None:
    customer, library = f.Entity("customer", key="customer_id", type=int), Library()
    view = f.FeatureView(
        "v", entity=customer, source=PURCHASES, features={"x": f.sum(f.col("amount"))}
    )
    library.add(f.FeatureService("inputs", [view]))
    spine = read(define(label="amount", label_delay=WINDOW), plans=[resolve(library, "inputs")])
    assert str(spine.remarks[0]).startswith("v:x reads amount before")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"active_within": WINDOW}, "only to rows at regular times"),
        ({"every": WINDOW, "label": "amount"}, "no columns to take a label from"),
        ({"every": WINDOW, "served": "id"}, "no request ID"),
        ({"every": WINDOW, "group": "kind"}, "group= needs the column 'kind'"),
        ({"label_delay": WINDOW}, "not to a Label"),
        ({"label_delay": 30, "label": "amount"}, "label_delay"),
        ({"label": f.count() > 0}, "needs a source and a window"),
        ({"table": "lake.other"}, "no time column"),
    ],
)
def test_contradictory_options_are_refused(options: Any, message: str) -> None:
    with pytest.raises(DefinitionError, match=message):
        read(define(**options))


def test_a_retrieval_model_needs_its_item_in_the_row() -> None:
    model = replace(define(), answer="retrieval", metric="", parameters={"items": ["products"]})
    with pytest.raises(DefinitionError, match="retrieval model cannot use a Label"):
        read(model)


def test_every_change_to_a_label_changes_its_text() -> None:
    changes: list[Any] = [{}, {"within": "1mo"}, {"after": WINDOW}, {"wait": WINDOW}]
    changes += [{"on": "kind"}, {"closed": "left"}, {"zone": "Asia/Tokyo"}]
    changes += [{"outcome": f.count().where(f.col("amount") > n)} for n in (1, 2)]
    texts = {define(label=replace(COUNT, **each)).spine.label_text() for each in changes}
    assert len(texts) == len(changes)


def test_a_spine_without_delays_keeps_the_digest_of_earlier_releases() -> None:
    data = serialize_definition(define(time="at", label="amount"))["spine"]
    assert data["is"] == "tondo.training.canvas:Spine"
    assert [*data["fields"]] == ["table", "time", "label", "where", "served", "group"]
