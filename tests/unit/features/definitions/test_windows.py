"""Examples, limits and storage of shifted windows and windows of events."""

import pytest

import tondo.features as f
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.plan import ViewPlan
from tondo.features.durations import DAY, HOUR
from tondo.features.errors import DefinitionError
from tondo.features.offline.joining.external_events import build_scan_conditions
from tondo.features.online.loading.tail_cells import tail_cells
from tondo.features.online.reads.views import ViewReader

X = f.col("x")
SCHEMA = {"k": str, "x": int, "shop": str, "undo": bool, "at": "time"}


def view_of(*features, **options):
    source = f.Source("s", table="lake.s", schema=SCHEMA, **{"event_time": "at", **options})
    named = {f"f{i}": feature for i, feature in enumerate(features)}
    return f.FeatureView("v", entity=f.Entity("k", key="k"), source=source, features=named)


def daily(values):
    return [
        {"k": "k", "x": x, "shop": "a", "undo": False, "at": day * int(DAY)}
        for day, x in enumerate(values)
    ]


def test_shifted_window_includes_its_start_but_not_its_end():
    view = view_of(f.sum(X).over(f.days(1), ending=f.days(365)))
    assert view.test(daily([1, 2, 4]), at=int(366 * DAY + HOUR) - 1) == {"f0": 1}
    assert view.test(daily([1, 2, 4]), at=int(366 * DAY + HOUR)) == {"f0": 2}


def test_ending_zero_omits_the_current_hop():
    view = view_of(f.sum(X).over(f.days(7)), f.sum(X).over(f.days(7), ending=f.days(0)))
    assert view.test(daily([1, 2]), at=int(DAY) + 1) == {"f0": 3, "f1": 1}


def test_null_takes_a_place_unless_it_is_filtered():
    newest = f.last(X).over(f.events(2))
    view = view_of(newest, newest.where(X.is_not_null()))
    assert view.test(daily([1, None, None]), at=int(9 * DAY)) == {"f0": None, "f1": 1}


def test_last_keeps_every_group_of_simultaneous_events():
    rows = [*daily([2]), daily([1])[0] | {"shop": "b"}]
    view = view_of(f.last(X).by("shop"), f.last(X).over(f.events(2)).by("shop"))
    assert [*view.test(rows, at=int(DAY)).values()] == [{"a": 2, "b": 1}] * 2


@pytest.mark.parametrize(
    ("feature", "options", "message"),
    [
        (f.count().over(f.days(1), ending=f.days(5_001)), {}, "120,000 hops of 1h"),
        (f.count().over(f.days(7), ending=f.days(28)), {"keep": f.days(35)}, "more history"),
        (f.count().over(f.events(3)), {"keep": f.days(35)}, "events of any age"),
        (f.count().over(f.events(3)), {"before_image": "undo"}, "retracts"),
        (f.last(X).over(f.events(3)), {"event_time": ""}, "requires event times"),
    ],
)
def test_unsupported_windows_are_refused(feature, options, message):
    with pytest.raises(DefinitionError, match=message):
        view_of(feature, **options)


def test_related_windows_are_stored_once():
    def cells(*features):
        view = view_of(*features)
        return list(tail_cells(view, events_table(view.source, daily(range(60))), int(60 * DAY)))

    lags = [f.sum(X).over(f.days(1), ending=f.days(n)) for n in range(28, 43)]
    assert cells(*lags) == cells(lags[-1])
    longest = f.mean(X).over(f.events(30))
    assert cells(f.max(X).over(f.events(5)), longest) == cells(longest)


def test_scans_and_staleness_reach_back_to_the_start_of_the_window():
    view = view_of(f.count().over(f.days(7), ending=f.days(28)), f.count().over(f.events(3)))
    shifted, both = (ViewPlan.from_view("v", view, ("k",), n) for n in (("f0",), ("f0", "f1")))
    span = int(40 * DAY), int(50 * DAY)
    assert build_scan_conditions([shifted], span, False)[-1].value == 5 * DAY
    assert len(build_scan_conditions([both], span, False)) == 1
    assert ViewReader(both).windows == {"f0": 35 * DAY}
