"""Monitors the requests and uptime of one node's HAProxy.

The observer outlives each HAProxy process. They all log to one pipe, so nothing is lost when one is
reloaded or killed.
"""

from __future__ import annotations

import logging
import select
import threading
from collections import deque
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from secrets import token_hex

from tondo.features.durations import SECOND
from tondo.features.system.clock import Clock
from tondo.serving.front_door.log_pipe import LogPipe
from tondo.serving.front_door.report import Report
from tondo.serving.front_door.request_counts import DeployedModels, RequestCounts

_READ_INTERVAL_S = 0.05
"""The log polling interval. Polling is cheaper than waking up for each line."""
_EARLY_READ_FILL = 1 / 4
"""Until then, lines wait in the pipe for the next report, where they survive this process."""
_OVERFLOW_FILL = 3 / 4
"""The pages of a full pipe have unused ends."""
_PROBE_INTERVAL_S, _RETRY_DELAY_S, _TIMEOUT_S = 0.5, 0.01, 5.0
_SUSPEND_GAP = 30 * SECOND
"""A gap this long between two probes means that the machine was suspended."""
_MAX_PERIODS = 1_000
_log = logging.getLogger("tondo.serving")


class Observer:
    """Counts the requests that HAProxy logs to a pipe, and probes its port until closed.

    ``running_since`` is when an HAProxy started that has outlived an earlier observer (UTC µs).
    """

    def __init__(
        self,
        log: LogPipe,
        address: tuple[str, int],
        clock: Clock,
        deployed_models: DeployedModels,
        running_since: int | None = None,
    ) -> None:
        self._log, self._running_since = log, running_since
        self._id = f"door-{token_hex(8)}"
        self._connection = HTTPConnection(*address, timeout=_TIMEOUT_S)
        self._clock = clock
        self._counts = RequestCounts()
        self._counts.deploy(deployed_models)
        self._counts.add(log.take_backlog())
        self._uptime_periods: deque[tuple[int, int]] = deque(maxlen=_MAX_PERIODS)
        self._is_up = False
        self._probed_at = clock.now()
        self._lock = threading.Lock()
        self._closed = threading.Event()
        self._threads = [
            threading.Thread(target=target, name="tondo:front-door", daemon=True)
            for target in (self._read_loop, self._probe_loop)
        ]
        for thread in self._threads:
            thread.start()

    def deploy(self, deployed: DeployedModels) -> None:
        """Sets the models and chains whose failures are counted."""
        with self._lock:
            self._counts.deploy(deployed)

    def report(self) -> Report:
        """Returns the cumulative uptime and request counts."""
        with self._lock:
            self._read_log()
            return Report(
                self._id, self._probed_at, list(self._uptime_periods), self._counts.totals()
            )

    def close(self) -> Report:
        """Stops observing, and returns the last report."""
        self._closed.set()
        for thread in self._threads:
            thread.join()
        report = self.report()
        self._log.close()
        return report

    def _read_loop(self) -> None:
        while not self._closed.wait(_READ_INTERVAL_S):
            if self._log.fill() > _EARLY_READ_FILL:
                with self._lock:
                    self._read_log()

    def _read_log(self) -> None:
        fill = self._log.fill()
        self._counts.add(self._log.read())
        if fill > _OVERFLOW_FILL:
            _log.warning(
                "HAProxy may have dropped log lines; the affected period counts as downtime"
            )
            self._is_up = False

    def _probe_loop(self) -> None:
        with closing(self._connection) as connection:
            while not self._closed.is_set():
                self._record_probe(self._probe())
                # The connection stays open until the next probe, to learn at once if HAProxy dies.
                if connection.sock is None:
                    self._closed.wait(_PROBE_INTERVAL_S if self._is_up else _RETRY_DELAY_S)
                elif select.select([connection.sock], [], [], _PROBE_INTERVAL_S)[0]:
                    self._record_probe(
                        True
                    )  # until this moment, when HAProxy closed the connection

    def _probe(self) -> bool:
        """Checks that HAProxy responds. A 503 counts as up, since failed requests are logged."""
        self._connection.close()  # it may lead to a process that a reload has replaced
        try:
            self._connection.request("GET", "/-/healthz")
            self._connection.getresponse().read()
        except OSError, HTTPException:
            self._connection.close()
            return False
        return True

    def _record_probe(self, is_up: bool) -> None:
        with self._lock:
            now = max(self._clock.now(), self._probed_at)
            if is_up:
                is_same_period = self._is_up and now - self._probed_at < _SUSPEND_GAP
                start = self._uptime_periods.pop()[0] if is_same_period else self._running_since
                self._uptime_periods.append((start or now, now))
            self._is_up, self._probed_at, self._running_since = is_up, now, None
