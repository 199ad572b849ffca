"""Events that are pushed over HTTP."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.support.app.installation import Installation
from tests.support.app.shop import EVENTS_PATH, order, orders_in_lake, orders_in_log, stream_orders
from tests.support.app.traffic import Pushing

pytestmark = pytest.mark.timeout(600)


@pytest.mark.thorough
def test_files_go_through_a_stream_that_is_pushed_to(platform: Installation) -> None:
    """``features ingest --stream`` and pushes share the partition; a bad event is told why."""
    with Pushing(platform, "QF") as pushing:
        pushing.goes_on()
        assert stream_orders(platform, "QG", range(300)) >= 300
        pushing.goes_on()
    assert set(pushing.statuses.values()) == {200}
    assert orders_in_log(platform, "QF") == Counter(pushing.statuses.keys())
    assert orders_in_lake(platform, "QG").total() == 300
    with platform.client() as client:
        bad = client.post(EVENTS_PATH, json=[order("QX", 0), order("QX", 1) | {"amount": "much"}])
        assert bad.status_code == 400
        assert "'amount', row 2: 'much' is not float" in bad.json()["detail"]
        lines = b'{"order_id":"QX-1","ordered_at":"2026-01-01T00:00:00Z"}\n'
        found = client.post(
            EVENTS_PATH, content=lines, headers={"Content-Type": "application/x-ndjson"}
        )
        assert found.json()["partitions"][0]["events"] == 1
    assert orders_in_log(platform, "QX").total() == 0
