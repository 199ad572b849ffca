"""Generated deliveries with duplicates, restarts and outages, against an independent count."""

import json
import random
from contextlib import closing, suppress
from dataclasses import replace

import pyarrow as pa
import pytest

import tondo.features as f
from tests.support.features.hybrid_world import KEYS, START, HybridWorld, event, totals
from tests.support.features.memory_topic import AT, SOURCE, MemoryReader, Pipeline, Topic
from tests.support.features.outside_tables import plan as service_plan
from tondo.app.catalog.resources import StoredResource, resource_from_definition
from tondo.app.control.plan import plan
from tondo.features.batch.view_test import events_table
from tondo.features.durations import HOUR, MINUTE, SECOND
from tondo.features.errors import DefinitionError, Unavailable
from tondo.features.offline.table_scans import scan_source
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.request_events import create_view_reader
from tondo.features.stream.intake import assign_partitions
from tondo.features.stream.topics.conversion import MessageConverter
from tondo.features.stream.topics.decoding import KafkaMessage, decoder
from tondo.features.stream.topics.feed import TopicFeed
from tondo.features.stream.topics.history import TopicHistory
from tondo.serving.inputs.degradation import compute_degradation

SCHEMA = {"id": str, "k": str, "x": int, "t": "time"}
TOTAL = f.sum(f.col("x")).over(f.days(1)).including_request()


def stream_world(folder, feature, **options):
    source = f.Source("s", table="lake.s", stream="s", event_time="t", schema=SCHEMA, **options)
    world = HybridWorld(folder, source, extra={"y": feature})
    world.send(event(START, "b"))
    world.materialize()
    return closing(world)


def predict(world, request):
    """Returns the feature that includes the request, and the degradation level."""
    reader = FeatureReader(world.plan, world.store, cache_us=SECOND, clock=world.clock)
    first, cached = (reader.read([request], [world.clock.now()]) for _ in range(2))
    assert (first[0].values, first[0].substitutes) == (cached[0].values, cached[0].substitutes)
    return first[0].values[-1], compute_degradation("nty", first).level


@pytest.mark.parametrize("event_id", [None, "id"])
@pytest.mark.parametrize("seed", range(3))
def test_a_request_counts_once_or_is_degraded(tmp_path, seed, event_id):
    """A request is degraded only if it has no id, and an event in the window has its amount."""
    rng, amounts = random.Random(seed), []
    with stream_world(tmp_path, TOTAL, event_id=event_id) as world:
        for _ in range(25):
            world.clock.advance(rng.choice([SECOND, 20 * MINUTE]))
            purchase = event(world.clock.now() - 1, x=rng.randrange(40))
            is_pushed_first, has_id = rng.random() < 0.5, event_id and rng.random() < 0.5
            if is_pushed_first:
                world.send(purchase)
            if rng.random() < 0.2:
                world.materialize()
            value, level = predict(world, purchase | ({} if has_id else {"id": None}))
            assert level == (not has_id and (is_pushed_first or purchase["x"] in amounts))
            amounts.append(purchase["x"])
            assert value == sum(amounts) or (level and is_pushed_first)
            if not is_pushed_first:
                world.send(purchase)


def test_a_count_without_an_id_is_degraded_only_just_after_an_event(tmp_path):
    with stream_world(tmp_path, f.count().including_request()) as world:
        assert predict(world, {"k": "a"}) == (1, 0)
        world.send(event(START))
        assert predict(world, {"k": "a"}) == (2, 1)
        world.clock.advance(HOUR)
        assert predict(world, {"k": "a"}) == (2, 0)


@pytest.mark.parametrize(("later", "expected"), [(200, (201, 0)), (300, (302, 1))])
def test_a_burst_does_not_hide_a_requests_event(tmp_path, later, expected):
    with stream_world(tmp_path, TOTAL, event_id="id") as world:
        world.send(first := event(START), *(event(START + 1) for _ in range(later)))
        assert predict(world, first) == expected
        world.clock.advance(HOUR)
        world.send()
        assert predict(world, event(START + HOUR)) == (later + 2, 0)


def test_a_cell_of_release_1_0_still_recognizes_an_id():
    """That release wrote this cell for the event "old", with an amount of 70."""
    cell = bytes.fromhex(
        "0103000f00000021000000400000000100000000202110d70d060000000000418600202110d70d060041"
        "00202110d70d060000202110d70d06006e73436f6c6440"
    )
    options = {"event_time": "t", "event_id": "id", "schema": SCHEMA}
    source = f.Source("s", table="lake.s", stream="s", **options)
    view = f.FeatureView("v", entity=f.Entity("k", key="k"), source=source, features={"y": TOTAL})
    reader = create_view_reader(f.resolve(f.Library(), f.FeatureService("s", [view])).views[0])
    now = START + MINUTE
    entry = reader.decode(EntityCells(Version("v", 1, START + 1, layout="0"), cell), now)
    for event_id, total, is_ambiguous in (
        ("old", 70, False),
        ("new", 140, False),
        (None, 140, True),
    ):
        request = {"k": "a", "x": 70, "id": event_id}
        values = reader.with_request(reader.values(entry, now), entry, request, now, now)
        assert (values[0][0], reader.may_count_twice(entry, request, now)) == (total, is_ambiguous)


@pytest.mark.parametrize("event_id", ["id", ("id", "t")])
def test_pushed_copies_share_a_partition_whatever_their_keys(event_id):
    options = {"event_id": event_id, "bucket_by": "k", "schema": SCHEMA}
    source = f.Source("s", table="lake.s", stream="s", event_time="t", **options)
    events = [event(START + n) for n in range(50)]
    first, second = (
        assign_partitions(source, events_table(source, [e | {"k": k} for e in events]), 4)
        for k in "ab"
    )
    assert (first, len(set(first))) == (second, 4)


def test_ids_across_a_topics_partitions_are_refused_only_in_new_definitions():
    schema = {**SOURCE.given_columns, "kafka.partition": int, "kafka.key": str}

    def resource(**options):
        return resource_from_definition(replace(SOURCE, schema=schema, **options))

    for event_id in ("id", "kafka.key"):
        with pytest.raises(DefinitionError, match="orders: a duplicate event_id in another part"):
            plan([], [resource(event_id=event_id, partitions=2)])
    for event_id, partitions in (("id", 1), (None, 2), (("id", "kafka.partition"), 2)):
        assert not plan([], [resource(event_id=event_id, partitions=partitions)]).warnings
    applied = StoredResource(resource(event_id="id", partitions=2), 1, 1, 0, 0)
    edited = plan([applied], [resource(event_id="id", partitions=2, owner="ann")])
    assert [each.code for each in edited.warnings] == ["topic-event-id"]


def change(rng, connector, number):
    """Changes share positions, and PostgreSQL's are not in order."""
    position = {
        "postgresql": {"lsn": rng.randrange(5)},
        "mysql": {"file": "bin.1", "pos": number // 3, "row": number % 3},
        "flattened": {"__lsn": rng.randrange(5)},
    }[connector]
    row = {"id": number % 20, "at": AT, "size": 1 if connector == "mysql" else number}
    if connector == "flattened":
        return row | position | {"__op": "c"}
    return {"op": "c", "before": None, "after": row, "source": position | {"connector": connector}}


@pytest.mark.parametrize("connector", ["postgresql", "mysql", "flattened"])
@pytest.mark.parametrize("seed", range(4))
def test_debeziums_redeliveries_count_once_without_an_id(connector, seed):
    rng, pipeline = random.Random(seed), Pipeline(2, is_appended=seed % 2 == 1)
    topic, changes, values, flushed, pauses = pipeline.topic, [], [], 0, 0

    def deliver(numbers):
        for number in numbers:
            sent_at = {"__ts_ms" if connector == "flattened" else "ts_ms": len(values) + pauses}
            values.append(json.dumps(changes[number] | sent_at).encode())
            topic.produce("good", 1, number % 2)

    def message(partition, offset):
        value = values[topic.partitions[partition][offset]]
        return KafkaMessage(partition, offset, AT * 1_000, topic.is_appended, b"", value)

    topic.message = message
    for action in rng.choices(["change", "crash", "flush", "restart", "fail", "step"], k=150):
        if action == "change":
            rows = [change(rng, connector, len(changes) + n) for n in range(2)]
            rows *= 1 if connector == "mysql" else rng.choice([1, 1, 3])  # equal rows of a COPY
            changes += rows
            deliver(range(len(changes) - len(rows), len(changes)))
        elif action == "crash":
            pauses += 5_000
            deliver(range(flushed, len(changes)))
        elif action == "flush":
            flushed = len(changes)
        elif action == "fail":
            pipeline.fail(rng.choice(["log before", "log after", "lake after", "broker"]))
        else:
            for _ in range(1 if action == "restart" else 30):
                with suppress(Unavailable):
                    pipeline.operate(action)
    pipeline.log.fails = pipeline.lake.fails = ""
    pipeline.operate("restart")
    report = pipeline.drain().report()
    assert len(values) > len(changes)
    assert sorted(pipeline.events()) == sorted(each.get("after", each)["id"] for each in changes)
    assert (report["messages"], report["events"]) == (len(values), len(changes))


@pytest.mark.sampled
@pytest.mark.parametrize("event_id", [None, "id"])
@pytest.mark.parametrize("seed", range(3))
def test_an_outage_makes_no_message_late(tmp_path, seed, event_id):
    """Only a producer's delay counts, and an event is available once Tondo has read it."""
    options = {"event_time": "t", "schema": SCHEMA, "lateness": f.minutes(5), "event_id": event_id}
    source = f.Source("s", table="lake.s", stream="kafka://b/s", **options)
    rng, topic, messages, counted = random.Random(seed), Topic(1, False), [], []
    topic.message = lambda _, offset: messages[offset]
    with closing(HybridWorld(tmp_path, source, on_disk=seed != 1)) as world:

        def start_feed():
            history = TopicHistory(source, 0, world.lake, world.clock)
            converter = MessageConverter(source, decoder(None))
            return TopicFeed(world.log, 0, MemoryReader(topic), converter, history)

        def produce(delay, is_backdated=False):
            now = world.clock.now()
            row = event(now - delay, rng.choice(KEYS), rng.randrange(100))
            time, value = row["t"] if is_backdated else now, json.dumps(row).encode()
            messages.append(KafkaMessage(0, len(messages), time, False, b"", value))
            topic.produce("good", 1)
            counted.extend([row] * (delay <= 5 * MINUTE))

        feed = start_feed()
        feed.step()
        feed.step()
        world.materialize()
        for _ in range(6):
            known = totals(counted)
            produce(HOUR, is_backdated=True)  # the feed has seen the topic without it
            feed.step()
            for _ in range(2):
                produce(rng.choice([0, 4 * MINUTE, 6 * MINUTE]))
                if event_id and rng.random() < 0.5:
                    messages.append(messages[-1]._replace(offset=len(messages)))
                    topic.produce("good", 1)
                world.clock.advance(rng.choice([SECOND, HOUR]))
            outage_end, feed = world.clock.now(), rng.choice([feed, start_feed()])
            for _ in range(3):
                feed.step()
            world.send()
            if rng.random() < 0.5:
                world.materialize()
            assert world.online() == world.offline() == totals(counted)
            assert world.offline(outage_end) == known
        snapshot = world.lake.describe("lake.s").snapshot
        rows = pa.concat_tables(scan_source(source, world.lake, snapshot).tables())
        assert (rows.num_rows, rows.column_names) == (len(counted), [*SCHEMA, "__appended_at"])


def test_a_topics_table_without_receive_times_keeps_its_meaning(tmp_path):
    """Release 1.0 had no such column, and judged rows by their append time."""
    old = f.Source("s", table="lake.s", stream="s", event_time="t", schema=SCHEMA)
    with closing(HybridWorld(tmp_path, old, on_disk=True)) as world:
        world.send(punctual := event(START), event(START - HOUR))
        source = replace(old, stream="kafka://b/s", lateness=f.minutes(5))
        world.plan = service_plan(replace(world.view, source=source))
        assert world.offline() == totals([punctual])
