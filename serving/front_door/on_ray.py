"""Configures and observes each node's HAProxy, and publishes the reports through Ray.

Reports stay in Ray's key-value store, so they outlive both the observer and the control actor.
"""

from __future__ import annotations

import logging
import threading
from contextlib import suppress
from functools import partial

import orjson

from tondo.features.system.clock import SystemClock
from tondo.features.system.ray_internals.cluster import SharedValues
from tondo.features.system.ray_internals.haproxy import HAProxyNode, prepare_haproxy
from tondo.features.system.ray_internals.serve import (
    keep_replicas_during_recovery,
    split_replica_port,
)
from tondo.serving.front_door.listeners import LOOPBACK, Listeners, with_request_log
from tondo.serving.front_door.log_pipe import LogPipe
from tondo.serving.front_door.observer import Observer
from tondo.serving.front_door.report import Report
from tondo.serving.front_door.request_counts import DeployedModels
from tondo.serving.logs import log_as_json
from tondo.serving.tls.nodes import NodeFiles
from tondo.serving.tls.options import TlsOptions

_SHARED_VALUES = SharedValues(b"tondo-front-door")
_DEPLOYED_KEY, _REPORTS_PREFIX = "deployed", "reports/"
_ROTATION_KEY, _IN, _OUT = "rotation", b"in", b"out"
_PUBLISH_INTERVAL_S = 0.5
_log = logging.getLogger("tondo.serving")


def prepare() -> None:
    """Makes Serve run HAProxy with our rules and an observer. Serve's controller calls this."""
    # All proxies follow the head, so that a node with other settings cannot serve plain HTTP.
    prepare_haproxy(partial(FrontDoor, TlsOptions.from_environment()))
    keep_replicas_during_recovery()


def prepare_replica() -> list[object]:
    """Secures the port of a replica or the fallback proxy, and returns its middleware.

    With TLS, Serve calls this just before it opens that port.
    """
    from tondo.serving.web.shell import ingress_middlewares

    is_encrypted = TlsOptions.from_environment().between_nodes
    split_replica_port(NodeFiles.from_environment().server_context() if is_encrypted else None)
    return ingress_middlewares()


def set_in_rotation(is_in_rotation: bool) -> None:
    """Tells load balancers whether to use this cluster. It serves requests either way.

    Out of rotation, proxies fail their health check and close connections after each response.
    """
    _SHARED_VALUES.put(_ROTATION_KEY, _IN if is_in_rotation else _OUT)


def publish_deployed(deployed_models: DeployedModels) -> None:
    """Publishes the deployed model and chain names to all proxies."""
    _SHARED_VALUES.put(_DEPLOYED_KEY, orjson.dumps(deployed_models))


def read_reports() -> list[Report]:
    """Returns each proxy's latest report, including those of stopped proxies."""
    contents = (_SHARED_VALUES.get(name) for name in _SHARED_VALUES.names(_REPORTS_PREFIX))
    return [Report.from_json_bytes(content) for content in contents if content]


def remove_report(report: Report) -> None:
    """Deletes a stopped proxy's report."""
    _SHARED_VALUES.remove(f"{_REPORTS_PREFIX}{report.id}")


class FrontDoor:
    """Implements HAProxyCompanion, and publishes a report twice a second."""

    def __init__(self, tls: TlsOptions, node: HAProxyNode) -> None:
        log_as_json(logging.getLogger("tondo"))
        self._listeners = Listeners(tls, node.address, SystemClock())
        self._read_rotation()
        address = (LOOPBACK, tls.local_port) if tls.certificate_file else (node.host, node.port)
        self._models_json = _SHARED_VALUES.get(_DEPLOYED_KEY) or b"{}"
        log, models = LogPipe(node.folder, node.threads), orjson.loads(self._models_json)
        self._observer = Observer(log, address, SystemClock(), models, node.running_since)
        self._keeper, self.log_fds = log.start_keeper(node.raylet_pid), log.writers
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._run, name="tondo:front-door", daemon=True)
        self._thread.start()

    def refresh(self) -> None:
        """Looks for a renewed certificate. This works without the head."""
        self._listeners.refresh()

    def configure(self, text: str) -> str:
        """Returns a configuration with this node's addresses and certificates."""
        return with_request_log(self._listeners.configure(text), self.log_fds)

    def guard(self, pid: int) -> None:
        """Tells the keeper to kill this HAProxy process when the node stops."""
        assert self._keeper.stdin is not None
        with suppress(BrokenPipeError):  # somebody has killed the keeper
            self._keeper.stdin.write(b"%d\n" % pid)

    def close(self) -> None:
        """Publishes the last report."""
        self._closed.set()
        self._thread.join()

    def _read_rotation(self) -> None:
        if value := _SHARED_VALUES.get(_ROTATION_KEY):
            self._listeners.is_in_rotation = value == _IN

    def _run(self) -> None:
        last_warning = ""
        while not self._closed.wait(_PUBLISH_INTERVAL_S):
            try:
                _publish(self._observer.report())
                self._read_rotation()
                if (content := _SHARED_VALUES.get(_DEPLOYED_KEY)) and content != self._models_json:
                    self._observer.deploy(orjson.loads(content))
                    self._models_json = content
            except Exception as error:  # while Ray's head is down; the next report has everything
                if last_warning != str(error):
                    last_warning = str(error)
                    _log.warning("could not publish the proxy's request counts: %s", error)
        _publish(self._observer.close())


def _publish(report: Report) -> None:
    _SHARED_VALUES.put(f"{_REPORTS_PREFIX}{report.id}", report.to_json_bytes())
