"""Runs an observer alongside each node's HAProxy and publishes its reports through Ray.

Reports stay in Ray's key-value store, so they outlive both the observer and the control actor.
"""

from __future__ import annotations

import logging
import threading

import orjson

from tondo.features.system.clock import SystemClock
from tondo.features.system.ray_internals import SharedValues, prepare_haproxy
from tondo.serving.front_door.observer import Observer
from tondo.serving.front_door.report import Report
from tondo.serving.front_door.request_counts import DeployedModels

_SHARED_VALUES = SharedValues(b"tondo-front-door")
_DEPLOYED_KEY, _REPORTS_PREFIX = "deployed", "reports/"
_PUBLISH_INTERVAL_S = 0.5
_log = logging.getLogger("tondo.serving")


def prepare() -> None:
    """Makes Serve run HAProxy with our rules and an observer. Serve's controller calls this."""
    prepare_haproxy(PublishingObserver)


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


class PublishingObserver:
    """Implements HAProxyObserver, and publishes a report twice a second."""

    def __init__(self, host: str, port: int) -> None:
        self._models_json = _SHARED_VALUES.get(_DEPLOYED_KEY) or b"{}"
        self._observer = Observer(host, port, SystemClock(), orjson.loads(self._models_json))
        self.log_fd = self._observer.log_fd
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._run, name="tondo:front-door", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Publishes the last report."""
        self._closed.set()
        self._thread.join()

    def _run(self) -> None:
        last_warning = ""
        while not self._closed.wait(_PUBLISH_INTERVAL_S):
            try:
                _publish(self._observer.report())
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
