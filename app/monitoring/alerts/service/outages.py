"""Health checks for platform components such as the online store, predictors and streams."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Mapping
from http.client import HTTPConnection, HTTPException
from typing import Any
from urllib.parse import urlsplit

from tondo.app.check_failures import Unknown
from tondo.app.data.features import ExternalCatalogSync
from tondo.app.data.streams import report_held_views, running_workers, worker_health
from tondo.app.installation.actor_names import stream_actor_names
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import MIN_FREE_BYTES
from tondo.app.monitoring.alerts.policy.findings import NO_RESULT_YET
from tondo.app.monitoring.alerts.policy.outages import ComponentProblems, streaming_sources
from tondo.app.monitoring.alerts.service.background_check import (
    BackgroundCheck,
    CheckTiming,
    refresh,
)
from tondo.app.monitoring.alerts.service.service_health import ServiceCheck
from tondo.features.definitions.sources import Source
from tondo.features.durations import MINUTE, SECOND
from tondo.features.errors import FeatureError
from tondo.serving.on_ray import describe_unhealthy_apps

_WORKER_TIMEOUT = 5 * SECOND
"""A stream worker that has not responded for this long is considered down."""
_WORKER_STARTUP_GRACE = MINUTE
"""Startup grace period for a new stream worker."""
_MAX_PAUSE_S = 600
"""An erasure's pause is planned, so it is an outage only if it lasts longer than this."""
_PROXY_STARTUP_GRACE = 3 * MINUTE
"""Startup grace period for the HTTP proxy."""
_PROXY_TIMEOUT_S, _HEALTH_PATH = 5.0, "/-/healthz"
_CHECK_TIMING = CheckTiming(shortest=0, longest=0, timeout=MINUTE)


class OutageDetector:
    """Checks each component in a separate thread, because a failed component often hangs.

    ``tables`` are the tables published to an external catalog.
    """

    def __init__(self, platform: Platform, tables: ExternalCatalogSync | None) -> None:
        self.platform, self.tables = platform, tables
        self._started_at = platform.clock.now()
        self._proxy_was_up = False
        self._responsive_workers: set[str] = set()
        self._unresponsive_since: dict[str, int] = {}
        self._cached_workers: tuple[str, list[str]] | None = None
        checks: Mapping[str, Callable[[], Any]] = {
            "store": self._check_store,
            "predictors": describe_unhealthy_apps,
            "streams": self._check_streams,
            "catalog": self._check_catalog,
            "door": self._check_proxy,
            "disk": self._check_disk,
            "services": ServiceCheck(platform),
        }
        self._checks = {
            name: BackgroundCheck(check, platform.clock, _CHECK_TIMING)
            for name, check in checks.items()
        }

    def __call__(self) -> ComponentProblems:
        """Starts any checks that are due and returns the latest results."""
        refresh(*self._checks.values())
        results: dict[str, Any] = {name: check.result for name, check in self._checks.items()}
        return ComponentProblems(**results)

    def _check_catalog(self) -> str | Unknown:
        """Returns why the external catalog is out of date, or "" if it is current."""
        if self.tables is None:
            return ""
        return self.tables.problem() if self.tables.has_run else Unknown(why=NO_RESULT_YET)

    def _check_proxy(self) -> str | Unknown:
        """Returns why the HTTP proxy is not responding, or "" if it is healthy."""
        cluster = self.platform.cluster()
        if cluster is None:
            return Unknown(why=NO_RESULT_YET)
        if not cluster.http:
            return ""
        url = urlsplit(cluster.http)
        connection = HTTPConnection(url.hostname or "", url.port, timeout=_PROXY_TIMEOUT_S)
        try:
            connection.request("GET", _HEALTH_PATH)
            connection.getresponse().read()
            self._proxy_was_up = True
        except (OSError, HTTPException) as error:
            started_at = int(cluster.started_at * SECOND) or self._started_at
            if (
                not self._proxy_was_up
                and self.platform.clock.now() - started_at < _PROXY_STARTUP_GRACE
            ):
                return Unknown(why=NO_RESULT_YET)
            return f"{cluster.http} is not responding: {error or type(error).__name__}"
        finally:
            connection.close()
        return ""

    def _check_disk(self) -> str:
        """Returns a warning if disk space is low, or "" otherwise."""
        root = self.platform.home.root
        is_space_low = shutil.disk_usage(root).free < MIN_FREE_BYTES
        return (
            f"less than {MIN_FREE_BYTES / 2**30:g} GiB are free in {root}" if is_space_low else ""
        )

    def _check_store(self) -> str:
        """Returns the online store's error, if any. An embedded store needs no check."""
        try:
            for name in self.platform.settings.online.servers:
                self.platform.online_backend(name).versions("(health check)")
        except FeatureError as error:
            return error.what
        return ""

    def _check_streams(self) -> Mapping[str, str | Unknown]:
        """Returns the problem with each stalled stream, by stream name."""
        names, running_names = self._desired_workers(), frozenset(running_workers())
        health = report_held_views(self.platform, worker_health(running_names.intersection(names)))
        now = self.platform.clock.now()
        # A worker that was stopped, for example to move to another node, counts as new again.
        self._responsive_workers = (self._responsive_workers & running_names) | health.keys()
        self._unresponsive_since = {
            n: self._unresponsive_since.get(n, now) for n in names if n not in health
        }
        problems = {
            name: problem
            for name, status in health.items()
            if (
                problem := f"{status.get('topic', {}).get('alert', '')} {status['failing']}".strip()
            )
        }
        stream_problems: dict[str, str | Unknown] = {
            name.split(":")[2]: Unknown()
            for name, status in health.items()
            if status.get("is_starting")
        }
        for name, status in health.items():
            if status.get("is_paused") and status["behind_seconds"] <= _MAX_PAUSE_S:
                stream_problems[name.split(":")[2]] = Unknown()
                del problems[name]
        for name, unresponsive_since in self._unresponsive_since.items():
            if now - unresponsive_since <= (
                _WORKER_TIMEOUT if name in self._responsive_workers else _WORKER_STARTUP_GRACE
            ):
                stream_problems[name.split(":")[2]] = Unknown(why=NO_RESULT_YET)
            else:
                problems[name] = "is not responding" if name in running_names else "is not running"
        for name, reason in sorted(problems.items()):
            stream_problems[name.split(":")[2]] = f"{name}: {reason.splitlines()[0]}"
        return stream_problems

    def _desired_workers(self) -> list[str]:
        """Returns the expected stream worker names, cached until a source changes."""
        with self.platform.catalog() as catalog:
            revision = catalog.revision("Source")
            if self._cached_workers is None or self._cached_workers[0] != revision:
                sources = (
                    r.definition for r in streaming_sources(catalog.resources("Source")).values()
                )
                names = [n for s in sources if isinstance(s, Source) for n in stream_actor_names(s)]
                self._cached_workers = revision, names
        return self._cached_workers[1]
