"""A platform and a follower in one process."""

from __future__ import annotations

import orjson

from tests.support.app import direct_erasure
from tests.support.app.edge_shop import (
    SteppedFollower,
    control_api,
)
from tests.support.app.replay_shop import FAMILY, orders
from tondo.features.durations import DAY

LOG = "lake.predictions_shop_returns"


class World:
    def __init__(self, shop, stack):
        self.shop, self._stack = shop, stack
        self.url, self.link = stack.enter_context(control_api(shop.platform))
        self.key = shop.store.create_key("edge", only=["follow/returns"])

    def follower(self, name="store-1", **options):
        folder, options = self.shop.folder / name, {"key": self.key, **options}
        return SteppedFollower(self.shop, self.url, folder, self._stack, **options)

    def started(self, name="store-1", **options):
        follower = self.follower(name, **options)
        follower.step()
        return follower

    def logged(self):
        lake = self.shop.platform.lake()
        rows = lake.scan(LOG).to_pylist() if LOG in lake.tables() else []
        return sorted((r["request_id"], orjson.loads(r["entities"])["customer_id"]) for r in rows)

    def listed(self):
        return {row["name"]: row for row in self.shop.store.followers()}

    def next_day(self):
        shop = self.shop
        shop.clock.advance(DAY)
        shop.store.ingest("orders", orders(shop.day, shop.day + 1).slice(0, 5))
        shop.store.materialize("buying")
        shop.day += 1

    def second_version(self):
        self.shop.store.apply(self.shop.changed(("f.days(14)), ", "f.days(5)), ")))
        self.shop.store.train(FAMILY, local=True)
        self.shop.store.materialize("buying")

    def subject(self, customer):
        library = self.shop.platform.library()
        return library, direct_erasure.parse_subject(
            library, "customer", {"customer_id": str(customer)}
        )

    def erase(self, customer):
        return direct_erasure.erase(self.shop.platform, *self.subject(customer), lambda *_: None)
