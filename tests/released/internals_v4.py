"""Reaches the state that format 4 added and that no command shows without a running platform.

As in ``internals.py``, update the imports when modules move.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing, contextmanager
from dataclasses import astuple
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import httpx

from tests.released.internals import FIRST_MESSAGE_AT, control_api_app
from tondo.app.installation.compose import open_platform
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND

FOLLOWER_HOME = Path("../kiosk")


@contextmanager
def _open_follower(send: Mock) -> Iterator[tuple[Any, Any]]:
    """Starts the follower. Its requests go to ``send``, and never to the network."""
    from tondo.app.installation.home import Home
    from tondo.app.serving.edge.service.following.assembly import create_follower
    from tondo.app.serving.edge.service.following.follower import FollowOptions
    from tondo.app.serving.edge.service.serving import ServeOptions, standalone_platform
    from tondo.serving.monitoring.prometheus import PrometheusExporter

    settings = open_platform().settings
    platform = standalone_platform(settings, Home(FOLLOWER_HOME.resolve()).follower)
    platform.home.make()
    options = FollowOptions(
        urls=["http://127.0.0.1"],
        deployments=["tea"],
        name="kiosk",
        key=(FOLLOWER_HOME / "key").read_text(),
        poll=SECOND,
        alert_after=DAY,
        log_bytes=10**6,
        release="test",
    )
    follower, replica = create_follower(
        platform, options, ServeOptions(settings, (), DAY, print), PrometheusExporter()
    )
    with patch("httpx.HTTPTransport.handle_request", send), closing(follower), closing(replica):
        replica.start()
        yield follower, replica


@asynccontextmanager
async def follower_service() -> AsyncIterator[Any]:
    """Runs the follower from its folder alone, without contact with the platform."""
    with _open_follower(Mock(side_effect=httpx.ConnectError("cut off"))) as (_, replica):
        yield replica.http


def sync_follower() -> None:
    """Lets the follower update itself and deliver its log, through an in-process control API."""
    transport = httpx.ASGITransport(control_api_app())

    async def send(request: httpx.Request) -> httpx.Response:
        response = await transport.handle_async_request(request)
        content = await response.aread()
        return httpx.Response(response.status_code, headers=response.headers, content=content)

    with _open_follower(Mock(side_effect=lambda each: asyncio.run(send(each)))) as (follower, _):
        follower.heartbeat()
        follower.update()
        follower.deliver()
        follower.heartbeat()


def layer_sizes(view_name: str) -> list[int]:
    """The number of entities in each layer of a view's online version, newest layer first."""
    store: Any = open_platform().online()
    (view,) = (each for each in store.views() if each.startswith(f"{view_name}@"))
    version = max(store.versions(view), key=lambda each: each.number)
    return [len([*store.scan_layer(version, layer)]) for layer in store.entry(version).layers]


def report_uptime(minute: int) -> dict[str, Any]:
    """Reports that a new proxy was up for one minute after 08:00, and returns the totals."""
    from tondo.app.monitoring.slo.service.ledger import SloLedger
    from tondo.serving.front_door.report import Report

    ledger = SloLedger(open_platform().home.levels)
    start = FIRST_MESSAGE_AT + 8 * HOUR + minute * MINUTE
    end = start + MINUTE
    ledger.observe([Report(f"proxy-{minute}", end, [(start, end)], {"tea": (58, 2, 1)})], end)
    return {
        "counts": astuple(ledger.model_counts("tea", 0)),
        "downtimeSeconds": [each.length() / SECOND for each in ledger.coverage(end).downtime],
    }


def read_adapter(family: str) -> dict[str, Any]:
    """The manifest of a LoRA adapter, and a digest of each tensor that llama.cpp would get."""
    import gguf

    from tondo.genai_gateway.hosting.conversion import Architecture, convert_adapter
    from tondo.training.language.package import read_adapter_manifest

    platform, converted = open_platform(), Path("../adapter.gguf")
    with platform.gallery() as gallery:
        package = platform.artifacts().path(gallery.get(family, 1).digest)
    manifest = read_adapter_manifest(package)
    config = json.loads(Path("../cafe/base/config.json").read_text())
    convert_adapter(package, converted, Architecture(config))
    return {
        "baseDigest": manifest.base_digest,
        "prompt": manifest.prompt,
        "keys": [*manifest.plan.key_columns],
        "sampleTokens": manifest.sample_tokens,
        "controlTokens": manifest.control_tokens,
        "tensors": {
            tensor.name: hashlib.sha256(tensor.data.tobytes()).hexdigest()[:16]
            for tensor in gguf.GGUFReader(converted).tensors
        },
    }
