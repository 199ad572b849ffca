"""Each message of a topic is accounted for exactly once, whatever happens to the topic."""

from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.memory_topic import AT, CORRECTED, SOURCE, FailingLog, Pipeline
from tondo.app.catalog.reads import input_addresses, is_under_any_root
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.control.warnings.topics import topic_warnings
from tondo.features import DefinitionError, Entity, FeatureView, Source, col, count, days, last
from tondo.features.errors import BadInput, Conflict, Unavailable
from tondo.features.stream.classifier import POSITIONS_FIELD
from tondo.features.stream.topics.history import wait_for_history
from tondo.features.stream.topics.offsets import Stopped

KINDS = ["good", "fixable", "garbage", "tombstone"]
OUTAGES = ["log before", "log after", "lake before", "lake after", "broker"]
RESETS = ["expire", "truncate", "recreate"]


@given(
    partitions=st.integers(1, 3),
    feeds=st.integers(1, 2),
    is_appended=st.booleans(),
    actions=st.lists(
        st.sampled_from(
            [*KINDS, *OUTAGES, *RESETS, *["step"] * 5, "restart", "fix", "replay", "erase"]
        ),
        min_size=15,
        max_size=60,
    ),
)
@patch.multiple(
    "tondo.features.stream.topics.feed",
    _CHECK_INTERVAL_S=0,
    _POLL_TIMEOUT_S=0,
    MAX_CONSECUTIVE_INVALID=3,
)
@patch("tondo.features.stream.topics.accounting.MAX_CONSECUTIVE_INVALID", 3)
def test_the_counts_add_up_and_no_message_counts_twice(partitions, feeds, is_appended, actions):
    """An operator answers each stop with the first offset that is really new."""
    pipeline = Pipeline(partitions, feeds, is_appended=is_appended)
    topic = pipeline.topic
    for action in [*actions, "fix", *["step"] * 70, *["replay"] * 3]:
        if action in KINDS:
            for partition in range(partitions):
                topic.produce(action, 2, partition)
        elif action in OUTAGES:
            pipeline.fail(action)
        elif action in RESETS:
            getattr(topic, action)()
        else:
            with suppress(Unavailable):
                pipeline.operate(action)
        counts = pipeline.counts()
        assert (
            counts["messages"] == counts["events"] + counts["tombstones"] + counts["dead_letters"]
        )
    events, letters = pipeline.events() + pipeline.erased, pipeline.letter_ids()
    assert len(set(events)) == len(events) == counts["events"]
    assert len(set(letters)) == len(letters) == counts["dead_letters"] + counts["replayed"]
    assert {topic.kinds[number] for number in set(letters) - set(events)} <= {"garbage"}
    assert topic.ids("good", "fixable") <= set(events)
    assert topic.ids("garbage") <= set(letters)
    if not set(actions) & set(RESETS):
        assert (counts["messages"], counts["unread"]) == (len(topic.kinds), 0)
        assert counts["tombstones"] == len(topic.ids("tombstone"))
        for partition in topic.partitions:
            good = topic.ids("good") & set(partition)
            order = [number for number in pipeline.events() if number in good]
            assert order == sorted(order)


@pytest.mark.sampled
@pytest.mark.parametrize("is_appended", [False, True])
def test_a_slow_run_of_misfits_stops_the_stream_across_restarts(is_appended):
    """Once the source is corrected, exactly that run is replayed, before later messages."""
    pipeline = Pipeline(is_appended=is_appended)
    pipeline.topic.produce("fixable", 1)
    pipeline.topic.produce("good", 1)
    for _ in range(10):
        pipeline.topic.produce("fixable", 10)
        pipeline.drain()
        pipeline.operate("restart")
    pipeline.topic.produce("fixable", 5)
    for _ in range(2):
        with pytest.raises(Stopped, match=r"100 messages in a row.*offset 102"):
            pipeline.drain()
        pipeline.operate("restart")
    pipeline.operate("fix")
    feed = pipeline.drain()
    assert (pipeline.events(), feed.report()["replayed"]) == ([*range(1, 107)], 100)


def test_a_run_in_the_history_keeps_its_times():
    """A source that was wrong at first ends up with the same history as a correct one."""
    pipeline = Pipeline(2, is_appended=True)
    for partition in (0, 1):
        pipeline.topic.produce("fixable", 120, partition)
    with pytest.raises(Stopped):
        pipeline.drain()
    pipeline.operate("fix")
    pipeline.drain()
    known = pipeline.lake.scan("lake.orders")["__appended_at"].to_pylist()
    assert known == [datetime.fromtimestamp(AT / 1_000, UTC)] * 240


def test_a_renamed_field_is_counted_and_raises_an_alert():
    """The alert survives a restart, and ends when the field is back or declared optional."""
    pipeline = Pipeline()
    for kind, size, missing, has_alert in [
        ("renamed", 99, 99, False),
        ("renamed", 1, 100, True),
        ("good", 1, 100, False),
        ("renamed", 100, 200, True),
    ]:
        pipeline.topic.produce(kind, size)
        pipeline.operate("restart")
        report = pipeline.drain().report()
        assert (report["missing"], "size" in report["alert"]) == ({"size": missing}, has_alert)
    pipeline.source = replace(SOURCE, optional=["size"])
    pipeline.operate("restart")
    assert not pipeline.drain().report()["alert"]


def test_a_plan_warns_about_windows_over_the_times_of_changes():
    """Without a window, the time of an old row does not matter."""
    schema = {"id": int, "source.ts_ms": datetime, "was": bool}
    source = replace(SOURCE, schema=schema, event_time="source.ts_ms", before_image="was")
    for feature, warnings in ((count(), 0), (count().over(days(1)), 1)):
        entity = Entity("order", key="id", type=int)
        view = FeatureView("v", entity=entity, source=source, features={"n": feature})
        assert len([*topic_warnings(view)]) == warnings


def test_a_plan_warns_about_order_and_ids():
    """Following the hint ends the warning."""
    source = replace(SOURCE, schema={**SOURCE.given_columns, "kafka.offset": int})

    def warnings(**options):
        changed, entity = replace(source, **options), Entity("order", key="id", type=int)
        view = FeatureView("v", entity=entity, source=changed, features={"n": last(col("size"))})
        return " ".join(map(str, [*topic_warnings(changed), *topic_warnings(view)]))

    assert 'sequence="kafka.offset"' in warnings()
    assert "partitions=1" in warnings(sequence="kafka.offset", event_id="id", partitions=2)
    assert not warnings(sequence="kafka.offset", event_id="id")


@pytest.mark.parametrize("is_appended", [False, True])
def test_resuming_tolerates_only_the_misfits_that_are_waiting(is_appended):
    """A later run stops the stream again."""
    pipeline = Pipeline(is_appended=is_appended)
    for total in (250, 500):
        pipeline.topic.produce("garbage", 250)
        with pytest.raises(Stopped, match="tondo features resume orders"):
            pipeline.drain()
        pipeline.feeds[0].resume()
        assert pipeline.drain().report()["dead_letters"] == len(pipeline.letter_ids()) == total


def test_a_dead_letter_has_its_message():
    """A replay says why it is still one, and does not store it again."""
    pipeline = Pipeline(2)
    pipeline.topic.produce("good", 3, 1)
    pipeline.topic.produce("garbage", 1, 1)
    result = pipeline.drain().replay()
    (letter,) = pipeline.letters()
    names = ("topic", "topic_partition", "topic_offset", "key", "value")
    assert [letter[f"__{name}"] for name in names] == ["orders", 1, 3, b"3", b"\xff?"]
    assert result == {"replayed": 0, "left": 1, "reasons": {letter["__reason"]: 1}}


@pytest.mark.parametrize("stage", ["lake before", "lake after"])
def test_a_crash_between_the_two_tables_of_the_history(stage):
    """Dead letters that were stored do not also become events when they are read again."""
    pipeline = Pipeline(is_appended=True)
    for kind in ("fixable", "good", "fixable"):
        pipeline.topic.produce(kind, 2)
    pipeline.feeds[0].step()
    pipeline.fail(stage)
    with pytest.raises(Unavailable):
        pipeline.drain()
    pipeline.operate("fix")
    assert pipeline.drain().replay()["replayed"] == 4
    assert sorted(pipeline.events()) == [*range(6)]


@pytest.mark.parametrize("is_appended", [False, True])
def test_rows_that_broke_a_rule_can_be_replayed(is_appended):
    """They do not stop the stream. History is known since its append."""
    strict = replace(CORRECTED, stream=SOURCE.topic, expect={"low": col("id") < 2})
    pipeline = Pipeline(is_appended=is_appended, source=strict)
    pipeline.topic.produce("good", 150)
    pipeline.drain()
    assert {letter["__reason"] for letter in pipeline.letters()} == {"not as expected: low"}
    known = pipeline.lake.scan("lake.orders")["__appended_at"].to_pylist()
    assert (known == [datetime.fromtimestamp(AT / 1_000, UTC)] * 2) == is_appended
    pipeline.operate("fix")
    pipeline.operate("replay")
    assert pipeline.events() == [*range(150)]


@pytest.mark.parametrize("written", [0, 2, 9])
def test_offsets_that_go_back_stop_the_stream(written):
    """Also if new messages have filled the partition again before the feed notices."""
    pipeline = Pipeline()
    pipeline.topic.produce("good", 5)
    feed = pipeline.drain()
    pipeline.topic.truncate()
    for size in (written, 10 - written):
        pipeline.topic.produce("good", size)
        pipeline.operate("restart")
        with pytest.raises(Stopped, match="offsets moved backward"):
            pipeline.drain()
    for start, error in {
        "": "moved backward",
        "earliest": "create duplicates",
        "0:99": "between 0 and 13",
        "x": "not a",
    }.items():
        with pytest.raises(BadInput, match=error):
            feed.resume(start)
    feed.resume("0:3")
    pipeline.drain()
    assert pipeline.events() == [*range(15)]


@pytest.mark.parametrize(("start", "events"), [("earliest", 7), ("latest", 2)])
def test_a_recreated_topic_stops_the_stream(start, events):
    """Only an operator knows whether its messages are new."""
    pipeline = Pipeline()
    pipeline.topic.produce("good", 2)
    feed = pipeline.drain()
    pipeline.topic.recreate()
    pipeline.topic.produce("good", 5)
    with pytest.raises(Stopped, match=f"resume orders --from {start}"):
        pipeline.drain()
    feed.resume(start)
    assert pipeline.drain().report()["unread"] == 7 - events
    assert pipeline.events() == [*range(events)]


def test_reused_offsets_cannot_be_ids():
    """New messages would be dropped as repeats."""
    schema = {**SOURCE.given_columns, "kafka.offset": int}
    pipeline = Pipeline(source=replace(SOURCE, schema=schema, event_id="kafka.offset"))
    pipeline.topic.produce("good", 2)
    feed = pipeline.drain()
    pipeline.topic.recreate()
    with pytest.raises(BadInput, match="look like duplicates"):
        feed.resume("earliest")


@pytest.mark.parametrize("is_appended", [False, True])
def test_a_renamed_source_does_not_copy_the_topic_again(is_appended):
    """It has a new log, but the same table. The same holds when the rename is reverted."""
    pipeline = Pipeline(is_appended=is_appended)
    pipeline.topic.produce("good", 2)
    pipeline.drain()
    pipeline.source = replace(SOURCE, name="sales", stream=SOURCE.topic)
    first_log, pipeline.log = pipeline.log, FailingLog(1, pipeline.clock)
    pipeline.operate("restart")
    pipeline.topic.produce("good", 1)
    with pytest.raises(Stopped, match="from source orders"):
        pipeline.drain()
    pipeline.feeds[0].resume("0:2")
    pipeline.drain()
    pipeline.source, pipeline.log = SOURCE, first_log
    pipeline.topic.produce("good", 1)
    for _ in range(2):
        pipeline.operate("restart")
        with pytest.raises(Stopped, match="from source sales"):
            pipeline.drain()
    pipeline.feeds[0].resume("0:3")
    assert pipeline.drain().report()["unread"] == 0
    assert sorted(pipeline.lake.scan("lake.orders")["id"].to_pylist()) == [0, 1, 2, 3]


def test_a_new_table_does_not_wait_for_the_history():
    """The stream continues at its position."""
    pipeline = Pipeline()
    pipeline.topic.produce("good", 2)
    pipeline.drain()
    pipeline.source = replace(SOURCE, table="lake.sales")
    pipeline.operate("restart")
    assert pipeline.drain().report()["messages"] == 2
    wait_for_history(pipeline.lake, pipeline.source, 0)


@pytest.mark.parametrize(
    ("kinds", "stops"),
    [
        (["good", "snapshot incremental"], True),
        (["garbage", "snapshot first", "snapshot", "snapshot last", "good"], False),
        (["snapshot first", "snapshot_of_another_shard first_in_data_collection"], False),
        (["snapshot", "good", "snapshot"], True),
        (["snapshot first", "snapshot first"], True),
        (["snapshot last", "snapshot last"], True),
    ],
)
def test_another_snapshot_stops_the_topic_until_it_is_resumed(kinds, stops):
    """Its rows are new messages, but not new rows."""
    pipeline = Pipeline()
    for kind in kinds:
        pipeline.drain()
        pipeline.topic.produce(kind, 1)
        pipeline.operate("restart")
    if stops:
        with pytest.raises(Stopped, match="another snapshot"):
            pipeline.drain()
        assert pipeline.counts()["messages"] == len(kinds) - 1
        pipeline.feeds[0].resume()
    report = pipeline.drain().report()
    assert (report["messages"], report["alert"]) == (len(kinds), "")
    pipeline.topic.produce(kinds[-1] if "incremental" in kinds[-1] else "snapshot first", 1)
    with pytest.raises(Stopped, match="another snapshot"):
        pipeline.drain()


def test_losses_around_a_recreated_topic_are_counted():
    """The old one had a backlog, and the new one loses messages during the stop."""
    pipeline = Pipeline()
    pipeline.topic.produce("garbage", 130)
    with pytest.raises(Stopped):
        pipeline.drain()
    pipeline.topic.recreate()
    pipeline.topic.produce("good", 5)
    pipeline.topic.expire()
    pipeline.feeds[0].resume("earliest")
    report = pipeline.drain().report()
    assert (report["messages"], report["unread"]) == (101, 34)
    assert "30 offsets in the old topic were never read. offsets 0 to 3" in report["alert"]


def test_a_run_of_late_messages_raises_an_alert():
    """Their timestamps claim to be older than the last time that the topic was empty."""
    pipeline = Pipeline(source=replace(SOURCE, lateness=days(1)))
    pipeline.clock.advance(days(2))
    pipeline.drain()
    pipeline.topic.produce("good", 100)
    assert "consecutive messages were late" in pipeline.drain().report()["alert"]


def test_a_gap_is_reported_until_it_is_acknowledged():
    """Messages that expired before the first connection are no gap."""
    pipeline = Pipeline()
    for _ in range(2):
        assert not pipeline.feeds[0].report().get("alert")
        pipeline.topic.produce("good", 4)
        pipeline.topic.expire()
        pipeline.operate("restart")
        feed = pipeline.drain()
    assert "offsets 4 to 6 of partition 0" in feed.report()["alert"]
    feed.resume()
    assert (feed.report()["alert"], feed.report()["unread"], pipeline.events()) == ("", 3, [3, 7])


def test_new_partitions_are_found():
    """Without a restart."""
    pipeline = Pipeline()
    pipeline.drain()
    pipeline.topic.partitions.append([])
    for partition in (0, 1):
        pipeline.topic.produce("good", 2, partition)
    pipeline.drain()
    assert pipeline.events() == [0, 1, 2, 3]


def test_a_feed_notices_that_another_has_taken_over():
    """It does not copy the same messages again."""
    pipeline = Pipeline()
    old = pipeline.drain()
    pipeline.operate("restart")
    pipeline.topic.produce("good", 2)
    pipeline.drain()
    with pytest.raises(Conflict):
        old.step()


def test_a_position_in_the_first_format_is_continued():
    """The counts begin there."""
    pipeline = Pipeline()
    pipeline.topic.produce("good", 5)
    pipeline.log.append(0, [{POSITIONS_FIELD: {"topic": pipeline.topic.id, "next": {"0": 3}}}])
    assert (pipeline.drain().report()["messages"], pipeline.events()) == (2, [3, 4])


@pytest.mark.parametrize(
    "stream", ["kafka://", "kafka://b:9092", "kafka://b:9092/a/b", "kafka://b/ "]
)
def test_a_wrong_address_is_refused(stream: str) -> None:
    """Before anything connects to it."""
    with pytest.raises(DefinitionError, match="not a valid topic URL"):
        Source("orders", table="lake.orders", stream=stream, event_time="at")


def test_every_broker_is_an_address_that_may_be_refused() -> None:
    """Below operator only brokers in ``lake.outside`` can be named; the password goes to each."""
    found = input_addresses(resource_from_definition(SOURCE, ""))
    assert found == {"kafka://b1:9092/orders", "kafka://b2/orders"}
    assert [is_under_any_root(each, ["kafka://b1:9092"]) for each in sorted(found)] == [True, False]
