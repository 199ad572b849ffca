"""Online reads batch their function calls, and never reuse a failure. No process is started."""

from collections import Counter
from typing import NamedTuple

import pytest

import tondo.features as f
from tests.support.features.online_world import CUT, LIFE, OTHER, SOURCE, VIEW, World, cells
from tondo.features.definitions.library import Library, resolve
from tondo.features.online.provenance import Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.function_calls import CallFailure, arguments_key
from tondo.features.online.view_ids import view_id


class Parts(NamedTuple):
    text: str
    double: float


@f.function
def split(x: float) -> Parts:
    return Parts(str(x), 2 * x)


X = f.col("x")


class Runner:
    """Computes ``split`` in this process, and records its round trips."""

    def __init__(self):
        self.batches, self.failures, self.is_down = [], [], False

    def submit(self, batch):
        self.batches.append([x for (x,) in batch.rows])
        if self.is_down:
            batch.fail(CallFailure("timeout", "late"))
        for index, (x,) in enumerate(batch.rows):
            batch.resolve(index, (str(x), 2 * x))

    def report(self, failures):
        self.failures += failures


class Service:
    def __init__(self, *members, **options):
        self.world, self.runner, self.tiers = World(), Runner(), Counter()
        service = f.FeatureService("svc", list(members), **options)
        plan = resolve(Library.from_definitions([VIEW, service]), "svc")
        store, clock = self.world.store, self.world.clock
        self.reader = FeatureReader(plan, store, cache_us=LIFE, clock=clock, tiers=self.tiers)

    def publish(self, view, events=()):
        version = Version(view_id(view), 1, CUT, 1)
        self.world.store.write_tail(version, cells(events, view) if events else [])
        self.world.store.publish(version)

    def read(self, *numbers, key="a"):
        rows = [{"k": key, "x": x} for x in numbers]
        return self.reader.read(rows, [CUT + 1] * len(rows), self.runner)

    def values(self, *numbers, key="a"):
        return [row.values for row in self.read(*numbers, key=key)]


def request_view(**features):
    return f.RequestView("request", request={"x": float}, features=features)


def feature_view(**features):
    return f.FeatureView("stored", entity=VIEW.entity, source=SOURCE, features=features)


def test_rows_and_fields_share_one_round_trip_for_each_level_of_nesting():
    service = Service(request_view(**split(X), nested=split(split(X)["double"])["text"]))
    assert service.values(1.0, None, 5.0, 1.0) == [
        ["1.0", 2.0, "2.0"],
        [None, None, None],
        ["5.0", 10.0, "10.0"],
        ["1.0", 2.0, "2.0"],
    ]
    assert service.runner.batches == [[1.0, 5.0], [2.0, 10.0]]


def test_arguments_are_compared_by_their_bits():
    service = Service(request_view(text=split(X * 1.0)["text"]))
    assert service.values(0.0, -0.0, float("nan")) == [["0.0"], ["-0.0"], ["nan"]]


def test_different_lists_have_different_keys():
    lists = [None, [], [None], [0.0], [-0.0], [0.0, None], [2**60], [2**60 + 1]]
    assert len({arguments_key([each]) for each in lists}) == len(lists)


def test_a_branch_that_a_row_does_not_take_is_not_called():
    service = Service(request_view(y=f.when(X > 1, split(X)["double"], -1.0)))
    assert service.values(1.0, 2.0) == [[-1.0], [4.0]]
    assert service.runner.batches == [[2.0]]


def test_many_rows_read_the_store_once():
    service = Service("spent:last", request_view(y=split(X)["double"]))
    first, second = (service.read(*map(float, range(40))) for _ in range(2))
    for rows in (first, second):
        assert [row.values for row in rows] == [[1.0, 2.0 * n] for n in range(40)]
    assert (len(service.world.store.asked), len(service.runner.batches)) == (1, 2)
    assert service.tiers == {"store": 40, "L1": 40}


@pytest.mark.parametrize(("key", "count"), [("a", 1), ("unknown", 0)])
def test_a_derived_feature_is_memoized_only_once_it_has_succeeded(key, count):
    view = feature_view(n=f.count(), y=split(f.ref("n"))["double"])
    service = Service(view, defaults={"stored:y": -1.0})
    service.publish(view, [("a", 1.0, CUT - 1)])
    service.runner.is_down = True
    (row,) = service.read(0.0, key=key)
    assert (row.values, row.states[1], row.substitutes[1]) == ([count, -1.0], "error", "default")
    service.runner.is_down = False
    for _ in range(2):
        assert service.values(0.0, key=key) == [[count, 2.0 * count]]
    assert len(service.runner.batches) == 2
    assert service.runner.failures == [("split", "timeout")]


def test_a_function_sees_an_aggregate_only_with_the_request_included():
    view = feature_view(
        total=f.sum(split(X)["double"]).including_request(),
        text=split(f.count().including_request())["text"],
    )
    service = Service(view)
    service.publish(view)
    assert service.values(3.0, 4.0) == [[6.0, "1.0"], [8.0, "1.0"]]
    assert service.runner.batches == [[3.0, 1.0, 4.0]]
    service.runner.is_down = True
    assert service.read(3.0)[0].states == ["error", "error"]


def test_computed_keys_are_batched_and_fail_only_their_view():
    peer = OTHER.as_("peer", key={"k": split(X)["text"]})
    service = Service(request_view(x=X), peer, "spent:last")
    service.publish(OTHER, [("2.0", 1.0, CUT - 1)])
    assert service.values(2.0, 3.0) == [[2.0, 1, 1.0], [3.0, 0, 1.0]]
    assert (service.runner.batches, len(service.world.store.asked)) == ([[2.0, 3.0]], 1)
    service.runner.is_down = True
    assert service.read(2.0)[0].states == ["value", "error", "value"]


def test_functions_of_stored_events_are_not_needed_for_reads():
    assert Service(feature_view(total=f.sum(split(X)["double"]))).reader.functions == ()


def test_features_that_read_a_deferred_function_wait_for_the_request_too():
    view = feature_view(
        text=split(f.count().including_request())["text"],
        lower=f.ref("text").lower(),
        indirect=f.ref("lower").lower(),
    )
    service = Service(view)
    service.publish(view)
    assert service.values(3.0) == [["1.0", "1.0", "1.0"]]
