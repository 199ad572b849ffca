"""A follower reads a Redis replica, and notices when that falls behind."""

from __future__ import annotations

from contextlib import ExitStack

import pytest
import redis

from tests.servers.redis import redis_server
from tests.support.app.edge_shop import EdgeShop, SteppedFollower, control_api
from tests.support.app.installation import wait_until
from tests.support.app.replay_shop import orders
from tondo.features.durations import DAY, HOUR, MINUTE

pytestmark = [pytest.mark.thorough, pytest.mark.redis]


def test_a_follower_reads_a_replica_and_reports_its_lag(tmp_path):
    with ExitStack() as stack:
        for name in ("primary", "replica", "shop"):
            (tmp_path / name).mkdir()
        options = ["--repl-diskless-sync-delay", "0"]
        primary = stack.enter_context(redis_server(tmp_path / "primary", options))
        replica = stack.enter_context(redis_server(tmp_path / "replica"))
        shop = EdgeShop(
            tmp_path / "shop", TONDO_ONLINE_STORE="redis", TONDO_ONLINE_REDIS_URL=primary.url
        )
        client = stack.enter_context(redis.Redis(replica.address, replica.port))

        def replicate():
            client.replicaof(primary.address, primary.port)
            wait_until(lambda: client.info()["master_link_status"] == "up", 30, "the replica")

        replicate()
        url, link = stack.enter_context(control_api(shop.platform))
        settings = shop.platform.settings
        online = settings.online.model_copy(update={"redis_url": replica.url})
        follower = SteppedFollower(
            shop,
            url,
            tmp_path / "follower",
            stack,
            key=shop.store.create_key("edge", only=["follow/returns"]),
            settings=settings.model_copy(update={"online": online}),
        )
        follower.step()
        assert follower.answers() == shop.answers()
        assert not any(path.endswith("/features") for path in link.paths)

        client.replicaof("NO", "ONE")
        shop.clock.advance(DAY)
        shop.store.ingest("orders", orders(shop.day, shop.day + 1))
        shop.store.materialize("buying")
        for duration in (0, 2 * MINUTE, 2 * HOUR):
            shop.clock.advance(duration)
            follower.step()
        assert "more than a minute behind" in shop.store.followers()[0]["problems"][0]
        assert follower.predict()["degradation"]["level"] == 1

        replicate()
        follower.step()
        assert follower.answers() == shop.answers()
        assert shop.store.followers()[0]["problems"] == []
