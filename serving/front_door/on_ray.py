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
from tondo.serving.front_door.request_counts import Deployed

_SHARED = SharedValues(b"tondo-front-door")
_DEPLOYED, _REPORTS = "deployed", "reports/"
_PUBLISH_S = 0.5
_log = logging.getLogger("tondo.serving")


def prepare() -> None:
    """Makes Serve run HAProxy with our rules and an observer. Serve's controller calls this."""
    prepare_haproxy(PublishingObserver)


def publish_deployed(deployed_models: Deployed) -> None:
    """Publishes the deployed model and chain names to all proxies."""
    _SHARED.put(_DEPLOYED, orjson.dumps(deployed_models))


def reports() -> list[Report]:
    """Returns each proxy's latest report, including those of stopped proxies."""
    contents = (_SHARED.get(name) for name in _SHARED.names(_REPORTS))
    return [Report.from_json_bytes(content) for content in contents if content]


def remove(report: Report) -> None:
    """Deletes a stopped proxy's report."""
    _SHARED.remove(f"{_REPORTS}{report.id}")


class PublishingObserver:
    """Implements HAProxyObserver, and publishes a report twice a second."""

    def __init__(self, host: str, port: int) -> None:
        self._deployed = _SHARED.get(_DEPLOYED) or b"{}"
        self._observer = Observer(host, port, SystemClock(), orjson.loads(self._deployed))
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
        while not self._closed.wait(_PUBLISH_S):
            try:
                _publish(self._observer.report())
                if (content := _SHARED.get(_DEPLOYED)) and content != self._deployed:
                    self._observer.deploy(orjson.loads(content))
                    self._deployed = content
            except Exception as error:  # while Ray's head is down; the next report has everything
                if last_warning != str(error):
                    last_warning = str(error)
                    _log.warning("could not publish the proxy's request counts: %s", error)
        _publish(self._observer.close())


def _publish(report: Report) -> None:
    _SHARED.put(f"{_REPORTS}{report.id}", report.to_json_bytes())
