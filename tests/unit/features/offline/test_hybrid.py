"""The boundary between an external table and its stream."""

import shutil
from contextlib import ExitStack, closing
from dataclasses import replace

import pytest

from tests.support.features.changing_tables import CHANGING_TABLES
from tests.support.features.hybrid_world import (
    SCHEMA,
    START,
    HybridWorld,
    event,
    hybrid_source,
    rows,
    totals,
)
from tondo import features as f
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data
from tondo.features.durations import DAY, FOREVER, HOUR
from tondo.features.errors import BadInput, Conflict, DefinitionError
from tondo.features.offline.hybrid.expiry import expire_replaced_events
from tondo.features.offline.hybrid.gaps import boundary_remarks
from tondo.features.offline.lake import Condition
from tondo.features.online.recomputing.boundaries import served_boundaries


@pytest.fixture
def create(tmp_path):
    with ExitStack() as worlds:

        def create(kind="parquet", extra=(), on_disk=False, **options):
            table = CHANGING_TABLES[kind](tmp_path / "table", SCHEMA)
            source = hybrid_source(table.at, **options)
            world = HybridWorld(tmp_path, source, extra=extra, on_disk=on_disk)
            return worlds.enter_context(closing(world)), table

        yield create


def days(first, last, k="a"):
    return [event(time, k) for time in range(START + first * DAY, START + last * DAY, 6 * HOUR)]


def stream(world, events):
    for each in events:
        world.advance_to(each["t"])
        world.send(each)
    return events


def warnings(world):
    return " ".join(map(str, boundary_remarks(world.source, world.lake)))


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["parquet", "duckdb", "delta"])
def test_a_nightly_load_corrects_the_stream_incrementally(create, kind):
    world, table = create(kind, boundary="until")
    table.append(rows(history := days(-2, 0, "c"), START))
    events = stream(world, days(0, 2))
    world.materialize()
    assert world.online() == totals(history + events)
    loaded = [events[0] | {"x": 50}, *events[2:4], late := event(START + HOUR, "b")]
    table.append(rows(loaded, START + DAY))
    outcome = world.materialize()
    assert (outcome.full_load_reason, outcome.updated_keys) == ("", 2)
    world.send(late)
    assert world.online() == world.offline() == totals(history + loaded + events[4:])


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["parquet", "duckdb", "iceberg"])
def test_a_served_snapshot_expires_once_its_rows_are_gone(create, kind):
    world, table = create(kind, boundary="until")
    table.append(rows(history := days(-1, 0), START))
    version = world.materialize().version

    def is_readable():
        served = [(version.number, version.cut)]
        return not served_boundaries(world.plan, world.plan.views[0], world.lake, served).expired

    table.append(rows(stream(world, days(0, 1)), START))
    assert is_readable()
    table.delete("id", history[0]["id"])
    table.expire()
    assert not is_readable()


@pytest.mark.parametrize("event_id", [None, "id"])
def test_a_late_event_keeps_its_arrival_in_the_table_and_after_expiry(create, event_id):
    world, table = create(boundary="until", event_id=event_id, on_disk=event_id is None)
    table.append(rows(history := days(-1, 0), START))
    world.materialize()
    events = stream(world, days(0, 1))
    world.send(late := event(START + HOUR, "b"), history[0])
    arrival = world.clock.now()

    def check():
        assert world.offline(arrival - 1) == totals(history + events[:4])
        assert world.offline(arrival) == totals([*history, *events[:4], late])
        assert world.online() == totals([*history, *events, late])

    check()
    events += stream(world, days(1, 10)[::4])
    table.append(rows([*events, late], START + 9 * DAY))
    world.materialize()
    check()
    assert expire_replaced_events(world.source, world.lake, FOREVER) == 4 + 1 + 1
    assert expire_replaced_events(world.source, world.lake, FOREVER) == 0
    check()


def test_previous_skips_a_late_event_that_the_table_has(create):
    world, table = create(boundary="until", extra={"p": f.sum(f.previous(f.col("x")))})
    table.append(rows([first := event(START - 1, x=10)], START))
    world.materialize()
    world.send(first | {"x": 99})
    stream(world, [event(START + HOUR)])
    assert world.online()[0] == world.offline()[0] == (2, 11, 10)


@pytest.mark.parametrize("stray_day", [None, 3, 400])
def test_a_partly_written_day_and_a_stray_row_do_not_move_the_boundary(create, stray_day):
    world, table = create()
    events = stream(world, days(0, 4))
    table.append(rows(events[:5] + ([event(START + stray_day * DAY)] if stray_day else [])))
    assert (world.boundary(), world.offline(), warnings(world)) == (START + DAY, totals(events), "")


def test_a_skipped_day_holds_the_boundary_until_it_is_written(create):
    world, table = create()
    events = stream(world, days(0, 4))
    table.append(rows(events[:4] + events[8:]))
    assert world.offline() == totals(events)
    assert "period from 2024-01-02T00:00Z" in warnings(world)
    table.append(rows(events[4:8]))
    assert (world.boundary(), warnings(world)) == (START + 3 * DAY, "")


def test_a_day_that_a_stated_boundary_skips_is_reported(create):
    world, table = create(boundary="until")
    events = stream(world, days(0, 3))
    table.append(rows(events[4:8], START + 2 * DAY))
    assert "no rows for the day from 2024-01-01T00:00Z" in warnings(world)
    for end, severity in ((START + 1, "error"), (START, "warning")):
        where = [Condition(world.source.event_time, "<", end)]
        assert next(boundary_remarks(world.source, world.lake, None, where)).severity == severity
    table.append(rows(events[:1], START + DAY))
    assert (world.boundary(), warnings(world)) == (START + 2 * DAY, "")


def test_the_newest_day_comes_from_the_table_if_the_stream_was_down(create):
    world, table = create()
    events = days(0, 3)
    stream(world, events[:5] + events[8:])
    table.append(rows(events[:8]))
    assert world.offline() == totals(events)


def test_a_gap_before_the_stream_is_reported_until_the_table_fills_it(create):
    world, table = create()
    table.append(rows(history := days(-3, 0)))
    events = days(0, 2)
    stream(world, events[3:])
    assert world.offline() == totals(history + events[3:])
    assert "may lack events between 2023-12-31T18:00Z" in warnings(world)
    table.append(rows(events[:4]))
    assert (world.offline(), warnings(world)) == (totals(history + events), "")


def test_earlier_messages_of_a_topic_close_the_gap(create):
    world, table = create()
    table.append(rows((events := days(-3, 2))[:10]))
    world.advance_to(START + 2 * DAY)
    world.materialize()
    world.send(*events[6:])
    world.materialize()
    assert (world.online(), warnings(world)) == (totals(events), "")


@pytest.mark.thorough
def test_the_boundary_moves_back_only_while_the_stream_has_the_events(create):
    world, table = create("delta")
    events, snapshots = stream(world, days(0, 12)), []
    for part in (events[:8], events[8:40], events[40:]):
        table.append(rows(part))
        snapshots.append(table.snapshot())
    world.materialize()
    assert expire_replaced_events(world.source, world.lake, FOREVER) == 16
    table.restore(snapshots[1])
    world.materialize()
    assert (world.boundary(), world.online()) == (START + 9 * DAY, totals(events))
    table.restore(snapshots[0])
    with pytest.raises(Conflict, match="complete until 2024-01-10T00:00Z, but has lost events"):
        world.materialize()


def test_expiry_keeps_the_days_that_the_table_lacks_or_a_version_needs(create):
    world, table = create()
    events = stream(world, days(0, 12))
    table.append(rows(events[:4] + events[8:]))
    assert expire_replaced_events(world.source, world.lake, START + 3 * DAY) == 8
    kept = [each["id"] for each in events[4:8] + events[12:]]
    assert world.lake.scan("lake.s")["id"].to_pylist() == kept


def test_a_cutoff_before_the_boundary_is_refused(create):
    world, table = create()
    table.append(rows(stream(world, days(0, 2))))
    with pytest.raises(BadInput, match="before the boundary"):
        world.materialize(START + DAY - 1)


def test_a_worker_starts_without_its_id_index_and_the_served_snapshot(create):
    world, table = create(event_id="id")
    table.append(rows(events := stream(world, days(0, 2))))
    world.materialize()
    table.compact()
    world.close()
    shutil.rmtree(world.folder / "checkpoint" / ".ids")
    world.open()
    world.materialize()
    events += stream(world, days(2, 3))
    assert world.online() == totals(events)


@pytest.mark.parametrize("boundary", [None, f.hours(1), f.minutes(1), "until"])
def test_the_definition_survives_storage(boundary):
    source = hybrid_source(f.Delta("/events"), "kafka://localhost/events", boundary=boundary)
    assert from_data(to_data(source)) == replace(source) == source


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"boundary": "t"}, "time of one event"),
        ({"boundary": f.hours(7)}, "divide a day"),
        ({"boundary": "until", "stream": None}, "requires both"),
        ({"before_image": "old"}, "cannot retract"),
    ],
)
def test_invalid_options_are_refused(options, message):
    with pytest.raises(DefinitionError, match=message):
        hybrid_source(f.Delta("/events"), **options)
