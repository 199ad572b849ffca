"""Pure functions that turn component outages into alerts."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from tondo.app.catalog.platform_parts import (
    CATALOG,
    DISK,
    FRONT_DOOR,
    ONLINE_STORE,
    PREDICTORS,
    SERVICES,
)
from tondo.app.catalog.resources import Resource
from tondo.app.check_failures import Unknown
from tondo.app.monitoring.alerts.policy.findings import REOPEN_WINDOWS, Alert, Finding, OutageKind

_COMPONENT_ALERTS: Mapping[str, tuple[str, OutageKind, str]] = {
    "door": (FRONT_DOOR, "door", "Requests will fail until the proxy recovers. Run: tondo status"),
    "disk": (DISK, "disk", "Writes will fail if the disk fills up. Run: tondo lake maintain"),
    "predictors": (
        PREDICTORS,
        "replicas",
        "Ray Serve will replace failed replicas. Run: tondo status",
    ),
    "catalog": (
        CATALOG,
        "catalog",
        "External tools may read stale tables. Run: tondo lake publish",
    ),
    "store": (ONLINE_STORE, "store", "Predictions are missing features. Run: tondo doctor"),
    "services": (SERVICES, "service", "To start the missing services, run: tondo up"),
}
"""The resource, alert kind and hint for each component, most urgent first."""


@dataclass(frozen=True, slots=True)
class ComponentProblems:
    """The current problem with each platform component.

    An empty string means that the component is healthy, and ``Unknown`` that its check has no
    result. ``catalog`` is the external catalog, ``door`` the HTTP proxy, ``disk`` the free disk
    space, and ``services`` the optional services.
    """

    store: str | Unknown = ""
    predictors: str | Unknown = ""
    streams: Mapping[str, str | Unknown] | Unknown = field(default_factory=dict)
    catalog: str | Unknown = ""
    door: str | Unknown = ""
    disk: str | Unknown = ""
    services: str | Unknown = ""


def streaming_sources(resources: Iterable[Resource]) -> dict[str, Resource]:
    """Returns the streaming sources by stream name."""
    sources = (resource for resource in resources if resource.kind == "Source")
    return {
        name: resource
        for resource in sources
        if (name := resource.spec["definition"].get("stream"))
    }


def component_findings(problems: ComponentProblems) -> dict[OutageKind, list[Finding]]:
    """Returns the findings for each platform component, by alert kind."""
    findings: dict[OutageKind, list[Finding]] = {}
    for name, (component, kind, hint) in _COMPONENT_ALERTS.items():
        problem = getattr(problems, name)
        if isinstance(problem, Unknown):
            findings[kind] = [problem]
        else:
            findings[kind] = (
                [Alert(component, kind, problem, hint, pause=REOPEN_WINDOWS[kind])]
                if problem
                else []
            )
    return findings


def stream_findings(
    problems: ComponentProblems, sources: Mapping[str, Resource]
) -> Iterator[Finding]:
    """Yields an alert for each stalled stream. ``sources`` comes from ``streaming_sources``.

    Streams depend on the online store, so their state is unknown while it is down.
    """
    if isinstance(problems.streams, Unknown):
        yield problems.streams
        return
    is_store_down = isinstance(problems.store, str) and bool(problems.store)
    for stream, problem in problems.streams.items():
        if stream not in sources:
            continue
        address = sources[stream].address
        if is_store_down:
            yield Unknown(address)
        elif isinstance(problem, Unknown):
            yield Unknown(address, problem.why)
        else:
            yield Alert(
                address, "stream", problem, "Run: tondo status", pause=REOPEN_WINDOWS["stream"]
            )
