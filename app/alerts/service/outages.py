"""Looks whether the parts of a running platform work: the store, the predictors, the streams."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Mapping
from http.client import HTTPConnection, HTTPException
from typing import Any
from urllib.parse import urlsplit

from tondo.app.alerts.policy.findings import NOT_YET
from tondo.app.alerts.policy.outages import Stopped, streams_in
from tondo.app.alerts.service.background_check import BackgroundCheck, Timing, refresh
from tondo.app.alerts.service.service_health import ServiceCheck
from tondo.app.check_failures import Unknown
from tondo.app.data.service.published_tables import PublishedTables
from tondo.app.installation.actor_names import stream_actors
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import LEAST_FREE
from tondo.app.streams.service.workers import running_workers, worker_health
from tondo.features.definitions.sources import Source
from tondo.features.durations import MINUTE, SECOND
from tondo.features.errors import FeatureError
from tondo.serving.on_ray import unhealthy

_SILENT = 5 * SECOND
"""A stream worker that has not answered for so long has stopped."""
_STARTING = MINUTE
"""The time in which a new worker may not answer yet."""
_OPENING = 3 * MINUTE
"""The time after the platform's start in which its HTTP port may still be closed."""
_DOOR_S, _HEALTH = 5.0, "/-/healthz"
_TIMING = Timing(shortest=0, longest=0, timeout=MINUTE)


class Outages:
    """Checks each part in a thread of its own, because what has stopped often does not answer.

    ``tables`` are those that a catalog outside has, too.
    """

    def __init__(self, platform: Platform, tables: PublishedTables | None) -> None:
        self.platform, self.tables = platform, tables
        self._started = platform.clock.now()
        self._has_door = False
        self._answered: set[str] = set()
        self._silent_since: dict[str, int] = {}
        self._workers: tuple[str, list[str]] | None = None
        parts: Mapping[str, Callable[[], Any]] = {
            "store": self._store,
            "predictors": unhealthy,
            "streams": self._streams,
            "catalog": self._catalog,
            "door": self._door,
            "disk": self._disk,
            "services": ServiceCheck(platform),
        }
        self._checks = {
            name: BackgroundCheck(check, platform.clock, _TIMING) for name, check in parts.items()
        }

    def __call__(self) -> Stopped:
        """The latest result of each check."""
        refresh(*self._checks.values())
        results: dict[str, Any] = {name: check.result for name, check in self._checks.items()}
        return Stopped(**results)

    def _catalog(self) -> str | Unknown:
        """Why the company's catalog is out of date."""
        if self.tables is None:
            return ""
        return self.tables.problem() if self.tables.has_run else Unknown(why=NOT_YET)

    def _door(self) -> str | Unknown:
        """Why clients get no answer at the port for all requests."""
        cluster = self.platform.cluster()
        if cluster is None:
            return Unknown(why=NOT_YET)
        if not cluster.http:
            return ""
        place = urlsplit(cluster.http)
        connection = HTTPConnection(place.hostname or "", place.port, timeout=_DOOR_S)
        try:
            connection.request("GET", _HEALTH)
            connection.getresponse().read()
            self._has_door = True
        except (OSError, HTTPException) as error:
            started = int(cluster.started_at * SECOND) or self._started
            if not self._has_door and self.platform.clock.now() - started < _OPENING:
                return Unknown(why=NOT_YET)
            return f"{cluster.http} does not answer: {error or type(error).__name__}"
        finally:
            connection.close()
        return ""

    def _disk(self) -> str:
        """How little room the platform has left on its disk."""
        root = self.platform.home.root
        is_low = shutil.disk_usage(root).free < LEAST_FREE
        return f"less than {LEAST_FREE / 2**30:g} GiB are free in {root}" if is_low else ""

    def _store(self) -> str:
        """Why the online store does not answer. An embedded one is a file on this disk."""
        if self.platform.settings.online.store == "embedded":
            return ""
        try:
            self.platform.online().versions("no view has this name")
        except FeatureError as error:
            return error.what
        return ""

    def _streams(self) -> Mapping[str, str | Unknown]:
        """Why streams stand still, by the name of the stream."""
        names, running = self._desired_workers(), frozenset(running_workers())
        health, now = worker_health(running.intersection(names)), self.platform.clock.now()
        # A worker that was stopped, as for a move to another node, starts anew.
        self._answered = (self._answered & running) | health.keys()
        self._silent_since = {n: self._silent_since.get(n, now) for n in names if n not in health}
        problems = {
            name: problem
            for name, each in health.items()
            if (problem := f"{each.get('topic', {}).get('alert', '')} {each['failing']}".strip())
        }
        streams: dict[str, str | Unknown] = {
            name.split(":")[2]: Unknown()
            for name, each in health.items()
            if each.get("is_starting")
        }
        for name, since in self._silent_since.items():
            if now - since <= (_SILENT if name in self._answered else _STARTING):
                streams[name.split(":")[2]] = Unknown(why=NOT_YET)
            else:
                problems[name] = "does not answer" if name in running else "is not running"
        for name, why in sorted(problems.items()):
            streams[name.split(":")[2]] = f"{name}: {why.splitlines()[0]}"
        return streams

    def _desired_workers(self) -> list[str]:
        """The names of all stream workers that should run, read again only after a change."""
        with self.platform.catalog() as catalog:
            revision = catalog.revision()
            if self._workers is None or self._workers[0] != revision:
                sources = (r.definition for r in streams_in(catalog.resources("Source")).values())
                names = [n for s in sources if isinstance(s, Source) for n in stream_actors(s)]
                self._workers = revision, names
        return self._workers[1]
