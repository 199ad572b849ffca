"""A shop with a control API but no Ray, and followers whose steps a test takes one by one."""

from __future__ import annotations

import zipfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from tests.support.app.replay_shop import CUSTOMERS, FAMILY, ReplayShop
from tests.support.loopback import on_port
from tondo.app.api.application import build_app
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.serving.edge.service.following.assembly import create_follower
from tondo.app.serving.edge.service.following.follower import FollowOptions
from tondo.app.serving.edge.service.serving import ServeOptions, standalone_platform
from tondo.features.durations import HOUR, MINUTE, SECOND
from tondo.serving.models.desired import DesiredModel, DesiredState, save_state
from tondo.serving.monitoring.metrics import NullExporter
from tondo.serving.monitoring.prometheus import PrometheusExporter

ROWS = [
    {"entities": {"customer_id": number}, "request": {"amount": 7.5 * number, "country": "de"}}
    for number in range(CUSTOMERS + 2)
]
"""Every customer, and two that are new."""


class EdgeShop(ReplayShop):
    """Its features are online, and the test decides what the control loop has pushed."""

    def __init__(self, folder: Path, *edits: tuple[str, str], **variables: str) -> None:
        super().__init__(folder, *edits, **variables)
        self.store.materialize("buying")
        self.clock.advance(SECOND)
        self.serve(1)

    def model(self, version: int, name: str = "returns", **fields: Any) -> DesiredModel:
        with self.platform.gallery() as gallery:
            digest = gallery.get(FAMILY, version).digest
        path = str(self.platform.artifacts().path(digest))
        return DesiredModel(name, version, path, digest, **fields)

    def serve(self, version: int, *others: DesiredModel, **fields: Any) -> None:
        models = (self.model(version), *others)
        projects = {"models/returns": "shop", "features/risk": "shop"}
        state = DesiredState(models, projects=projects, **fields)
        save_state(self.platform.home.serving_state, state)

    def answers(self, rows: Any = ROWS) -> Any:
        """Returns what a replica of the platform answers now."""
        replica = create_replica(self.platform, NullExporter())
        replica.catch_up()
        try:
            return comparable(predict(replica, rows))
        finally:
            replica.slots.close()


def predict(replica: Any, rows: Any = ROWS, request_id: str = "r") -> Any:
    replica.predictor.may_wait = True
    return replica.predictor.predict("returns", {"rows": rows}, request_id, explain=True)


def comparable(response: Any) -> Any:
    """Returns the parts of a response that do not depend on who answered."""
    fields = ("value", "state", "substitute", "position")
    features = [
        {name: [feature[field] for field in fields] for name, feature in row.items()}
        for row in response["provenance"]
    ]
    return response["predictions"], response["model"], response["degradation"], features


class Link:
    """The network in front of a control API. ``alter`` can change or drop each response."""

    def __init__(self, app: Any) -> None:
        self._app, self.is_cut, self.paths = app, False, []
        self.alter: Callable[[str, bytes], bytes] = lambda path, body: body
        self.alter_request: Callable[[bytes], bytes] = lambda body: body

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] != "http":
            return await self._app(scope, receive, send)
        if self.is_cut:
            await send({"type": "http.response.start", "status": 502, "headers": []})
            return await send({"type": "http.response.body", "body": b"Bad Gateway"})
        messages = []

        async def collect(message: Any) -> None:
            messages.append(message)

        async def receive_altered() -> Any:
            message = await receive()
            return {**message, "body": self.alter_request(message.get("body", b""))}

        await self._app(scope, receive_altered, collect)
        self.paths.append(scope["path"])
        body = self.alter(scope["path"], b"".join(m.get("body", b"") for m in messages))
        headers = [pair for pair in messages[0]["headers"] if pair[0] != b"content-length"]
        await send({**messages[0], "headers": headers})
        return await send({"type": "http.response.body", "body": body})


@contextmanager
def control_api(platform: Any) -> Iterator[tuple[str, Link]]:
    link = Link(build_app(platform))
    with on_port(link) as port:
        yield f"http://127.0.0.1:{port}", link


class SteppedFollower:
    """A follower in this process, without its threads."""

    def __init__(
        self, shop: EdgeShop, url: str, folder: Path, stack: ExitStack, **options: Any
    ) -> None:
        trusted, settings = options.pop("trust", ()), options.pop("settings", None)
        settings = settings or shop.platform.settings
        platform = replace(standalone_platform(settings, folder), clock=shop.clock)
        defaults = {"urls": [url], "deployments": ["returns"], "name": folder.name}
        defaults |= {"poll": SECOND, "alert_after": 5 * MINUTE, "log_bytes": 10**9, "release": "1"}
        self.home, self._clock = platform.home, shop.clock
        self.follower, self.replica = create_follower(
            platform,
            FollowOptions(**defaults | options),
            ServeOptions(settings, trusted, HOUR, print),
            PrometheusExporter(),
        )
        self.replica.catch_up()
        stack.callback(self.replica.slots.close)

    def step(self) -> None:
        """Does everything once, and reports the result."""
        self._clock.advance(SECOND)
        for task in ("heartbeat", "update", "deliver", "heartbeat"):
            self.follower.run_task(task)
        self.replica.refresh_erasures(False)

    def predict(self, rows: Any = ROWS, request_id: str = "r") -> Any:
        return predict(self.replica, rows, request_id)

    def answers(self) -> Any:
        self.replica.clear_caches()
        return comparable(self.predict())


def rewrite_zip(source: Any, target: Any, change: Callable[[str, bytes], bytes]) -> None:
    """Copies an archive with changed entries, and valid checksums."""
    with zipfile.ZipFile(source) as old, zipfile.ZipFile(target, "w") as new:
        for name in old.namelist():
            new.writestr(name, change(name, old.read(name)))


def flip_bit(content: bytes) -> bytes:
    middle = len(content) // 2
    return content[:middle] + bytes([content[middle] ^ 1]) + content[middle + 1 :]
