"""Two regions never write at once, and a region that may not write changes nothing."""

from __future__ import annotations

import pickle
from contextlib import suppress
from dataclasses import replace
from functools import partial

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.app.control_bench import ControlBench
from tondo.app.cluster.regions.service import must_be_told, next_record
from tondo.app.errors import Conflict, TondoError, Unavailable, Usage
from tondo.features.durations import SECOND
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import TableSpec
from tondo.features.offline.tables.lake_location import LakeLocation
from tondo.features.online.fence import (
    LEASE,
    TAKEOVER_DELAY,
    Fence,
    PatientReader,
    PrimaryRecord,
    newest_record,
)
from tondo.features.testing import ManualClock

NAMES = ("east", "west")
OTHER = dict(zip(NAMES, reversed(NAMES), strict=True))


class Regions:
    """Each region has its own copy of the record, and one process that would like to write."""

    def __init__(self):
        self.clock, self.is_linked = ManualClock(10**15), True
        self.stored = dict.fromkeys(NAMES)
        self.fences = {name: self.new_process(name) for name in NAMES}

    def new_process(self, name):
        return Fence(partial(self.read, name), name, NAMES, self.clock)

    def read(self, home, skipped=()):
        reachable = NAMES if self.is_linked else (home,)
        return {name: self.stored[name] for name in reachable if name not in skipped}

    def promote(self, home, lost=(), force=False):
        records = self.read(home)
        record = next_record(records, home, NAMES, lost, self.clock.now(), force)
        for name in filter(None, (home, "" if force else must_be_told(records, home))):
            self.stored[name] = record

    def replicate(self):
        if self.is_linked:
            self.stored = dict.fromkeys(NAMES, newest_record(self.stored))

    def writers(self):
        names = []
        for name, fence in self.fences.items():
            with suppress(TondoError):
                fence.check()
                names.append(name)
        return names


@pytest.fixture
def regions():
    regions = Regions()
    regions.promote("east")
    regions.replicate()
    return regions


STEPS = st.one_of(
    st.tuples(st.just("wait"), st.sampled_from([1, 4, 6, 29, 31, 36])),
    st.tuples(st.just("link"), st.booleans()),
    st.tuples(st.just("replicate"), st.none()),
    st.tuples(st.sampled_from(["promote", "promote alone", "restart"]), st.sampled_from(NAMES)),
)


@given(st.lists(STEPS, max_size=40))
def test_at_most_one_region_writes(steps):
    regions = Regions()
    regions.promote("east")
    for step, value in steps:
        if step == "wait":
            regions.clock.advance(value * SECOND)
        elif step == "link":
            regions.is_linked = value
        elif step == "replicate":
            regions.replicate()
        elif step == "restart":
            regions.fences[value] = regions.new_process(value)
        # The manual's rule: a region that missed the other's promotion must not be promoted.
        elif newest_record(regions.read(value)) == newest_record(regions.stored):
            with suppress(TondoError):
                regions.promote(value, [OTHER[value]] * (step == "promote alone"))
        assert len(regions.writers()) <= 1


def test_a_region_that_is_cut_off_stops_before_the_other_takes_over(regions):
    assert regions.writers() == ["east"]
    regions.is_linked = False
    with pytest.raises(Unavailable, match="--lost east"):
        regions.promote("west")
    regions.promote("west", ["east"])
    for duration, writers in ((LEASE - 1, ["east"]), (1, []), (TAKEOVER_DELAY - LEASE, ["west"])):
        regions.clock.advance(duration)
        assert regions.writers() == writers
    regions.is_linked = True
    regions.clock.advance(SECOND)
    with pytest.raises(Conflict, match="west is the primary"):
        regions.fences["east"].check()


def test_the_primary_can_continue_without_the_second_region(regions):
    regions.is_linked = False
    with pytest.raises(Unavailable, match="tondo region promote --lost west"):
        regions.fences["east"].check()
    regions.promote("east", ["west"])
    regions.clock.advance(SECOND)
    assert regions.writers() == ["east"]


def test_a_region_that_was_declared_lost_needs_force_to_take_over_alone(regions):
    regions.promote("east", ["west"])
    regions.replicate()
    regions.is_linked = False
    with pytest.raises(Conflict, match="--force"):
        regions.promote("west", ["east"])
    regions.promote("west", ["east"], force=True)


def test_only_another_region_can_be_lost(regions):
    for name in ("east", "wets"):
        with pytest.raises(Usage, match="is not another region"):
            regions.promote("east", [name])


def test_a_record_keeps_its_fields():
    record = PrimaryRecord(3, "west", 17, ("east",))
    assert PrimaryRecord.decode(record.encode()) == record


def refuse():
    raise Conflict("west is the primary")


def test_the_control_loop_stops_its_actors_until_it_may_write_again(tmp_path):
    bench, reported = ControlBench(tmp_path), []
    bench.plane.step()
    actors, chores = bench.world.actors(), bench.chored
    fenced = replace(bench.plane, require_primary=refuse, report_fenced=reported.append)
    for action in (fenced.step, partial(fenced.ask, "apply", {})):
        with pytest.raises(Conflict, match="west is the primary"):
            action()
    assert (bench.world.actors(), bench.chored, len(reported)) == (frozenset(), chores, 1)
    bench.plane.step()
    assert bench.world.actors() == actors != frozenset()


def test_a_job_that_is_under_way_cannot_commit_or_delete(tmp_path):
    rows, checks = pa.table({"n": [1]}), [lambda: None]
    lake = IcebergLake(LakeLocation(tmp_path, check_writable=lambda: checks[-1]()))
    lake.create(TableSpec("lake.numbers", rows.schema))
    lake.append("lake.numbers", rows)
    staged = lake.stage("lake.numbers", rows)
    checks.append(refuse)
    for change in (
        partial(lake.commit, "lake.numbers", [staged]),
        partial(lake.append, "lake.numbers", rows),
        partial(lake.create, TableSpec("lake.other", rows.schema)),
        partial(lake.erase, "lake.numbers", ["n"], lambda rows: pa.array([True] * len(rows))),
    ):
        with pytest.raises(Conflict, match="west is the primary"):
            change()
    assert (lake.tables(), lake.scan("lake.numbers").num_rows) == (["lake.numbers"], 1)


def test_ray_tasks_can_receive_the_lakes_check(tmp_path):
    location = ControlBench(tmp_path).platform.lake_location
    assert pickle.loads(pickle.dumps(location)) == location


def test_a_missed_answer_is_asked_for_again_but_an_outage_is_not_waited_for():
    misses, pauses = [2], []

    def read(skipped):
        misses[0] -= 1
        return {n: None for n in NAMES if n not in skipped and (n == "west" or misses[0] < 0)}

    reader = PatientReader(read, NAMES, pauses.append)
    assert (set(reader(())), len(pauses)) == ({"east", "west"}, 2)
    misses[0] = 99
    assert (set(reader(())), len(pauses)) == ({"west"}, 5)
    assert (set(reader(())), len(pauses)) == ({"west"}, 5)


def test_an_idle_process_may_write_at_once_after_a_lost_region_has_rejoined():
    clock, records = ManualClock(0), dict.fromkeys(NAMES, PrimaryRecord(2, "west", 0, ("east",)))

    def read(skipped):
        return {name: record for name, record in records.items() if name not in skipped}

    fence = Fence(read, "west", NAMES, clock)
    fence.check()
    records |= dict.fromkeys(NAMES, PrimaryRecord(3, "west", 0))
    clock.advance(2 * LEASE)
    fence.check()
    del records["east"]
    clock.advance(2 * LEASE)
    with pytest.raises(Unavailable, match="east does not respond"):
        fence.check()
