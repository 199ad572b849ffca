"""A company's own topic feeds features: what it had before, and each message since then."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from tests.installation import Installation, assert_eventually
from tests.scenarios.support import RECOVERY_S, kill
from tests.servers.kafka import kafka_server
from tondo.features.clock import SystemClock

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
    schema={{"buyer": str, "amount": float, "at": datetime}},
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
    """Also after its worker was killed; other programs cannot send events beside it."""
    (tmp_path / "bazaar").mkdir()
    with kafka_server(tmp_path) as kafka:
        admin = AdminClient({"bootstrap.servers": kafka.servers})
        topic = NewTopic("purchases", 1, 1, config={"message.timestamp.type": "LogAppendTime"})
        admin.create_topics([topic])["purchases"].result()
        producer = Producer({"bootstrap.servers": kafka.servers})

        def buy(count: int) -> None:
            for _ in range(count):
                now = SystemClock().now() // 1_000
                producer.produce("purchases", json.dumps({"buyer": "b1", "amount": 2, "at": now}))
            producer.flush()

        def has(count: int) -> bool:
            found = platform.api.get("buyers", {"buyer": "b1"})["values"]
            return bool(found == {"bazaar__purchases": count, "bazaar__amount": 2.0 * count})

        buy(300)
        (tmp_path / "bazaar" / "definitions.py").write_text(DEFINITIONS.format(kafka.servers))
        platform.tondo("apply", str(tmp_path / "bazaar"), "--yes")
        platform.tondo("features", "materialize", "bazaar")
        assert has(300)
        buy(50)
        assert_eventually(lambda: has(350), 60, "new messages count")
        kill(platform.pid("tondo:stream:purchases:0"))
        buy(50)
        assert_eventually(lambda: has(400), RECOVERY_S, "the next worker goes on")
        with platform.client() as client:
            refused = client.post("/v1/sources/purchases/events", json={"buyer": "b1"})
        assert (refused.status_code, "come from kafka://" in refused.text) == (409, True)
        for name in ("FeatureService/buyers", "FeatureView/bazaar", "Source/purchases"):
            platform.api.delete(*name.split("/"))
