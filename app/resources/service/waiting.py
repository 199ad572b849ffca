"""Waits until a resource reaches a phase or condition."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable

from tondo.app.catalog.results import (
    ResourceDocument,
)
from tondo.app.diagnostics.results.status import ProcessStatus
from tondo.app.diagnostics.service.status import is_leaving
from tondo.app.errors import NotFound, Unavailable

DELETED = "deleted"
_POLL_SECONDS = 0.5


def wait_for(
    look: Callable[[], ResourceDocument], condition: str, timeout_s: float, *or_these: str
) -> None:
    """Returns when the resource is in that phase, or the condition holds, or one of the others.

    ``look`` returns the resource as ``tondo get -o json`` shows it. Raises Unavailable with the
    reason after the time-out.
    """
    limit = time.monotonic() + timeout_s
    while True:
        resource = look()
        if any(_holds(resource, each) for each in (condition, *or_these)):
            return
        if time.monotonic() >= limit:
            raise _still_waiting(resource, condition, timeout_s)
        time.sleep(_POLL_SECONDS)


def wait_until_deleted(
    look: Callable[[], ResourceDocument],
    rows: Callable[[], Iterable[ProcessStatus]],
    timeout_s: float,
) -> None:
    """Returns when a resource does not exist, and a deployment's model no longer answers.

    ``rows`` returns those of ``tondo status`` if it is a deployment, else none. Of one that was
    deleted before, nobody knows the model; then no model without a deployment may answer. Raises
    Unavailable after the time-out.
    """
    limit, model = time.monotonic() + timeout_s, ""
    while True:
        try:
            resource = look()
        except NotFound:
            left = [row["process"] for row in rows() if is_leaving(row["process"], model)]
            if not left:
                return
            what = f"{left[0]} still answers after {timeout_s:g} s"
            error = Unavailable(what, "Run tondo status.")
        else:
            address = f"{resource['kind']}/{resource['metadata']['name']}"
            if resource["kind"] == "Deployment":
                model = resource["spec"].get("model") or resource["spec"]["family"]
            error = Unavailable(f"{address} still exists", f"Run: tondo delete {address}")
        if time.monotonic() >= limit:
            raise error
        time.sleep(_POLL_SECONDS)


def _holds(resource: ResourceDocument, condition: str) -> bool:
    status, name = resource["status"], condition.lower()
    if status["observedGeneration"] < resource["metadata"]["generation"] and status["phase"]:
        return False
    conditions = [each["type"].lower() for each in status["conditions"] if each["status"]]
    return name in (status["phase"].lower(), *conditions)


def _still_waiting(resource: ResourceDocument, condition: str, timeout: float) -> Unavailable:
    address, status = f"{resource['kind']}/{resource['metadata']['name']}", resource["status"]
    ready = next((each for each in status["conditions"] if each["type"] == "Ready"), None)
    message = f": {ready['message']}" if ready and ready["message"] else ""
    phase = status["phase"] or "not reconciled yet"
    return Unavailable(
        f"{address} is not {condition} after {timeout:g} s, but {phase}{message}",
        (ready["hint"] if ready else "") or f"Run tondo why {address}, or tondo status.",
    )
