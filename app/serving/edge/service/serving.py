"""Assembles and runs the process of ``tondo serve``."""

from __future__ import annotations

import logging
import socket
from collections.abc import Callable, Collection, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tondo.app.access.keys import KeyFile, ensure_operator_key
from tondo.app.cluster.lifecycle import ReplicaStores, create_replica
from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.settings import Settings
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.tls import open_certificate
from tondo.app.serving.edge.service.model_file import ModelFile
from tondo.features.durations import SECOND
from tondo.features.online.memory import MemoryStore
from tondo.features.online.store import OnlineReads
from tondo.serving.logs import log_as_json
from tondo.serving.monitoring.prometheus import PrometheusExporter
from tondo.serving.prediction_logs.spool import SpoolSink
from tondo.serving.refusals import RejectedRequest
from tondo.serving.replica import Replica
from tondo.serving.web.access import FileKeyValidator
from tondo.serving.web.server import ReplicaServer, bind

_log = logging.getLogger("tondo.serving")


@dataclass(frozen=True, slots=True)
class ServeOptions:
    """The options of both modes. ``max_age`` is in µs, and ``say`` prints a line for the user."""

    settings: Settings
    trusted_keys: Collection[str]
    max_age: int
    say: Callable[[str], None]


def standalone_platform(settings: Settings, folder: Path) -> Platform:
    """Returns a platform whose home is ``folder``, and whose only server is an online store."""
    online = settings.online.without_fencing().model_copy(update={"cache_actors": 0})
    changes = {
        "home": folder,
        "online": online,
        "state": settings.state.model_copy(update={"url": ""}),
        "storage": settings.storage.model_copy(update={"url": ""}),
        "serving": settings.serving.model_copy(update={"own_tiers": "", "reserved_nodes": False}),
    }
    return Platform(settings.model_copy(update=changes))


def serve_file(file: ModelFile, name: str, options: ServeOptions) -> None:
    """Serves an exported file until the process is stopped. It logs no predictions."""
    settings, home = options.settings, Home(options.settings.home)
    log_as_json(logging.getLogger("tondo"))
    certificate = open_certificate(settings.tls)
    with ExitStack() as stack:
        listener = stack.enter_context(bind(settings.http.host, settings.http.port))
        serving = settings.serving.model_copy(update={"log_rate": 0})
        platform = standalone_platform(
            settings.model_copy(update={"serving": serving}), file.scratch_folder
        )
        store: OnlineReads = file.features or MemoryStore()
        reads, changes = store, None
        if file.features is None and file.views:
            if not settings.online.servers:
                raise file.missing_features_error()
            changes = platform.change_feed(store := platform.store_reads())
            reads = platform.cached_reads(store, changes)
            options.say("Warning: only a follower learns of erasures that are still under way")
        stores = ReplicaStores(
            store=store,
            reads=reads,
            changes=changes,
            freshness=file.freshness(options.max_age),
            keys_file=home.keys,
            spool=SpoolSink(platform.home.spool),
            write_refusals=_log_refusals,
        )
        exporter = PrometheusExporter()
        replica = create_replica(platform, exporter, stores=stores)
        stack.callback(replica.close)
        replica.start()
        for status in replica.slots.apply(file.desired_state(name)):
            if not status.ready:
                raise Unavailable(f"{file.family}:{file.version} cannot be served: {status.reason}")
        if file.features is not None:
            report_age = partial(export_age, exporter, platform, "tondo_features_age_s")
            replica.metrics.on_flush(lambda: report_age(file.exported_at))
        if not options.trusted_keys:
            options.say(f"Warning: anyone could have signed this file. Its key is {file.signer}")
        if file.held:
            options.say(f"Warning: this version failed its gates: {file.held}")
        if settings.http.auth == "on":
            replica.app.handler.keys = FileKeyValidator(
                home.keys, platform.clock, lambda: replica.slots.desired.projects, serves_file=True
            )
            ensure_operator_key(KeyFile(home.keys, platform.clock), home.operator_key)
            options.say(f"API key: in {home.operator_key}")
        server = ReplicaServer(replica, exporter, certificate)
        server.run(listener, lambda: announce(replica, listener, options))


def announce(replica: Replica, listener: socket.socket, options: ServeOptions) -> None:
    """Prints the address of each served model."""
    host, port = listener.getsockname()[:2]
    scheme = "https" if options.settings.tls.certificate_file else "http"
    url = f"{scheme}://{f'[{host}]' if ':' in host else host}:{port}"
    for model in replica.predictor.models():
        name = model["name"]
        options.say(f"serving {name}, version {model['version']}: {url}/v1/models/{name}/predict")
    options.say(f"ready at {url}")


def export_age(
    exporter: PrometheusExporter, platform: Installation, metric: str, time: int
) -> None:
    """Sets a gauge to the seconds since ``time`` (UTC µs)."""
    exporter.level(metric, (platform.clock.now() - time) / SECOND)


def _log_refusals(refusals: Mapping[RejectedRequest, int]) -> None:
    for refusal, count in refusals.items():
        details = {"actor": refusal.actor, "path": refusal.path, "requests": count}
        _log.warning("refused: %s", refusal.reason, extra=details)
