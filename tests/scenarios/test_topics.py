"""A company's own topic feeds features: what it had before, and each message since then."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from tests.scenarios.support import RECOVERY_S, kill
from tests.servers.kafka import kafka_server
from tests.support.app.installation import Installation, assert_eventually
from tondo.features.system.clock import SystemClock

pytestmark = [
    pytest.mark.kafka,
    pytest.mark.thorough,
    pytest.mark.disruptive,
    pytest.mark.timeout(600),
]
DEFINITIONS = """
from datetime import datetime
import tondo.features as f

buyer = f.Entity("buyer", key="buyer")
purchases = f.Source(
    "purchases",
    table="lake.purchases",
    stream="kafka://{}/purchases",
    event_time="at",
    schema={{"buyer": str, "amount": float, "size": int, "at": datetime}},
)
bazaar = f.FeatureView(
    "bazaar",
    entity=buyer,
    source=purchases,
    features={{"purchases": f.count(), "amount": f.sum(f.col("amount"))}},
)
buyers = f.FeatureService("buyers", [bazaar])
"""


def test_a_topic_feeds_features(platform: Installation, tmp_path: Path) -> None:
    """Also after its worker was killed and its schema changed. Nobody else can send events."""
    (tmp_path / "bazaar").mkdir()
    with kafka_server(tmp_path) as kafka:
        admin = AdminClient({"bootstrap.servers": kafka.servers})
        topic = NewTopic("purchases", 1, 1, config={"message.timestamp.type": "LogAppendTime"})
        admin.create_topics([topic])["purchases"].result()
        producer = Producer({"bootstrap.servers": kafka.servers})

        def buy(count: int, **more: object) -> None:
            for _ in range(count):
                now = SystemClock().now() // 1_000
                row = {"buyer": "b1", "amount": 2, "at": now, **more}
                producer.produce("purchases", json.dumps(row))
            producer.flush()

        def has(count: int) -> bool:
            found = platform.api.get("buyers", {"buyer": "b1"})["values"]
            return bool(found == {"bazaar__purchases": count, "bazaar__amount": 2.0 * count})

        def shows(command: str, text: str) -> None:
            arguments = platform.python, "-m", "tondo", *command.split()
            assert_eventually(lambda: text in platform.run(*arguments).stdout, 90, text)

        buy(300)
        buy(2, size="XL")
        definitions = tmp_path / "bazaar" / "definitions.py"
        definitions.write_text(DEFINITIONS.format(kafka.servers))
        platform.tondo("apply", str(tmp_path / "bazaar"), "--yes")
        platform.tondo("features", "materialize", "bazaar")
        assert has(300)
        buy(50)
        assert_eventually(lambda: has(350), 60, "new messages count")
        kill(platform.pid("tondo:stream:purchases:0"))
        buy(50)
        assert_eventually(lambda: has(400), RECOVERY_S, "the next worker goes on")
        buy(120, size="XL")
        shows("alerts list", "100 messages in a row do not match")
        shows("status", "502 messages = 400 events + 0 tombstones + 102 dead letters")
        definitions.write_text(definitions.read_text().replace('"size": int, ', ""))
        platform.tondo("apply", str(tmp_path / "bazaar"), "--yes")
        assert_eventually(lambda: has(520), 60, "the run is read again")
        for count in (2, 0):
            output = platform.tondo("features", "replay", "purchases")
            assert (f"replayed {count} dead letters; 0 left" in output, has(522)) == (True, True)
        assert platform.api.resume("purchases")["actions"] == []
        buy(3, buyer="a-buyer-who-leaves")
        buy(1)
        assert_eventually(lambda: has(523), 60, "the other buyer's messages are read")
        proof = platform.data(
            "features",
            "erase",
            "buyer",
            "--key=buyer=a-buyer-who-leaves",
            "--across-projects",
            "-y",
        )
        assert [place["rows"] for place in proof["places"] if place["kind"] == "event log"] == [3]
        buy(7)
        assert_eventually(lambda: has(530), 60, "the topic is read again after an erasure")
        with platform.client() as client:
            refused = client.post("/v1/sources/purchases/events", json={"buyer": "b1"})
        assert (refused.status_code, "come from kafka://" in refused.text) == (409, True)
        for name in ("FeatureService/buyers", "FeatureView/bazaar", "Source/purchases"):
            platform.api.delete(*name.split("/"))
