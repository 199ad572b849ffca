"""Finds what people should be told of parts of the platform that have stopped: pure functions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import get_args

from tondo.app.alerts.policy.findings import PAUSES, Alert, Finding, OutageKind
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

KINDS = get_args(OutageKind)
_HINTS: Mapping[str, tuple[str, OutageKind, str]] = {
    "door": (FRONT_DOOR, "door", "No request is answered until it is back. Run: tondo status"),
    "disk": (DISK, "disk", "Changes stop when it is full. Run: tondo lake maintain"),
    "predictors": (PREDICTORS, "replicas", "Ray Serve replaces replicas. Run: tondo status"),
    "catalog": (CATALOG, "catalog", "Other tools read old tables. Run: tondo lake publish"),
    "store": (ONLINE_STORE, "store", "Answers lack features. Run: tondo doctor"),
    "services": (SERVICES, "service", "To start what is missing, run: tondo up"),
}
"""What to tell for each field of Stopped, the most urgent first."""


@dataclass(frozen=True, slots=True)
class Stopped:
    """Why the online store, the predictors and some of the streams do not work.

    An empty text means that a part works, ``Unknown`` that its check has no result.

    ``catalog`` says why the company's catalog is out of date, ``door`` why no request of clients is
    answered, ``disk`` how little room is left, and ``services`` which optional ones are down.
    """

    store: str | Unknown = ""
    predictors: str | Unknown = ""
    streams: Mapping[str, str | Unknown] | Unknown = field(default_factory=dict)
    catalog: str | Unknown = ""
    door: str | Unknown = ""
    disk: str | Unknown = ""
    services: str | Unknown = ""


def streams_in(resources: Iterable[Resource]) -> dict[str, Resource]:
    """The source of each stream."""
    sources = (each for each in resources if each.kind == "Source")
    return {name: each for each in sources if (name := each.spec["definition"].get("stream"))}


def part_findings(stopped: Stopped) -> dict[OutageKind, list[Finding]]:
    """What is known about each part of the platform, by the kind of its alert."""
    findings: dict[OutageKind, list[Finding]] = {}
    for name, (part, kind, hint) in _HINTS.items():
        why = getattr(stopped, name)
        if isinstance(why, Unknown):
            findings[kind] = [why]
        else:
            findings[kind] = [Alert(part, kind, why, hint, pause=PAUSES[kind])] if why else []
    return findings


def stream_findings(stopped: Stopped, sources: Mapping[str, Resource]) -> Iterator[Finding]:
    """An alert for each stream that stands still; ``sources`` are those of ``streams_in``.

    Streams cannot go on without the store, so its outage hides whether they would work.
    """
    if isinstance(stopped.streams, Unknown):
        yield stopped.streams
        return
    is_hidden = isinstance(stopped.store, str) and bool(stopped.store)
    for stream, why in stopped.streams.items():
        if stream not in sources:
            continue
        address = sources[stream].address
        if is_hidden:
            yield Unknown(address)
        elif isinstance(why, Unknown):
            yield Unknown(address, why.why)
        else:
            yield Alert(address, "stream", why, "Run: tondo status", pause=PAUSES["stream"])
