"""An erasure removes the dead letters whose raw messages have the key."""

import json
from contextlib import closing
from io import BytesIO

import fastavro
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

import tondo
from tests.support.app.direct_erasure import parse_subject
from tests.support.features.memory_topic import AT, MemoryReader, Topic
from tondo.app.data.streams.service import feeds
from tondo.app.data.streams.service.processors import open_local_processors
from tondo.app.governance.erasure.service.erasing import erase
from tondo.app.governance.erasure.service.raw_messages import match_dead_letters
from tondo.app.installation.compose import platform_at
from tondo.features import Entity
from tondo.features.definitions.subject import Subject
from tondo.features.stream.topics.decoding import KafkaMessage

DEFINITIONS = """
from datetime import datetime
import tondo.features as f

buyer = f.Entity("buyer", key="buyer")
orders = f.Source(
    "orders", table="lake.orders", stream="kafka://b/orders", event_time="at",
    schema={"buyer": str, "at": datetime},
)
buying = f.FeatureView("buying", entity=buyer, source=orders, features={"n": f.count()})
"""


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("place", "keys"),
    [
        *((place, ("buyer-77", "buyer-770")) for place in ("history", "log", "log and lake")),
        ("log and lake", ("jörg@example.com", "björg@example.com")),
        ("log and lake", ("ann@example.com", "jo.ann@example.com")),
        ("history", ("buyer-77", "buyer-77-b")),
    ],
)
def test_only_the_entitys_dead_letters_are_erased(tmp_path, monkeypatch, place, keys):
    """The key is in a column, in a renamed field, in broken JSON, or only in the message's key."""
    pairs = [
        pair
        for key in map(str.encode, keys)
        for pair in (
            (b"", b'{"buyer": "%s", "at": "soon"}' % key),
            (b"", b'{"client": "%s"}' % key),
            (b"", b'{"buyer": "%s", ' % key),
            (key, b"\xff"),
        )
    ]
    topic = Topic(1, is_appended=place == "history")
    topic.produce("garbage", len(pairs))
    topic.message = lambda _, at: KafkaMessage(0, at, AT * 1_000, topic.is_appended, *pairs[at])
    monkeypatch.setattr(feeds, "kafka_topic", lambda *_: MemoryReader(topic))
    (tmp_path / "p").mkdir()
    (tmp_path / "p/definitions.py").write_text(DEFINITIONS)
    store = tondo.open(tmp_path / "home")
    store.apply(tmp_path / "p")
    platform = platform_at(tmp_path / "home")
    (source,) = platform.library().sources()

    def land():
        for processor, end in open_local_processors(platform, source):
            processor.catch_up(end, 0)
            processor.land()

    with closing(feeds.open_feed(str(platform.home.root), 0, source)) as feed:
        for _ in pairs:
            feed.step()
    if place != "log":
        land()
    subject = parse_subject(platform.library(), "buyer", {"buyer": keys[0]})
    assert erase(platform, platform.library(), subject, lambda *_: None)["complete"]
    land()
    letters = platform.lake().scan("lake.orders_dead_letters").to_pylist()
    assert [(letter["__key"], letter["__value"]) for letter in letters] == pairs[4:]
    with closing(feeds.open_feed(str(platform.home.root), 0, source)) as feed:
        assert [n for why, n in feed.replay()["reasons"].items() if "erased" in why] == [4]


@pytest.mark.parametrize(
    ("value", "is_erased"),
    [
        (b'{"buyer": "b2", "order": "b1-001"}', False),
        (b'{"buyer": "b2", "note": "shelf b1"}', False),
        (b'{"buyer": "b2", "referrer": "b1"}', True),
    ],
)
def test_a_dead_letter_of_another_entity_goes_only_if_a_field_is_the_key(value, is_erased):
    subject = Subject.from_key(Entity("buyer", key="buyer"), ["b1"])
    letters = pa.table({"buyer": ["b2", None], "__value": [value] * 2})
    assert match_dead_letters(subject, letters).to_pylist() == [is_erased, True]


@given(st.integers(-(2**63), 2**63 - 1) | st.text(min_size=1, max_size=80))
def test_any_key_is_found_in_json_and_avro(key):
    """In Avro, it stands between other fields without a separator."""
    avro = BytesIO()
    for value in ("before", key, "a" * 50):
        fastavro.schemaless_writer(avro, "long" if isinstance(value, int) else "string", value)
    values = [json.dumps({"x": key}, ensure_ascii=each).encode() for each in (True, False)]
    values += [values[0].replace(b"/", b"\\/"), json.dumps({"after": values[0].decode()}).encode()]
    values += [json.dumps([["header", str(key).encode().decode("latin-1")]]).encode()]
    letters = pa.table({"__value": [*values, b"\0\0\0\0\1" + avro.getvalue()]})
    subject = Subject.from_key(Entity("buyer", key="buyer", type=type(key)), [key])
    assert match_dead_letters(subject, letters).to_pylist() == [True] * 6
