"""Waits until a resource reaches a phase or condition."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable

from tondo.app.catalog.results import (
    ResourceDocument,
)
from tondo.app.errors import NotFound, Unavailable
from tondo.app.monitoring.diagnostics import ProcessStatus, is_draining_row

DELETED = "deleted"
_POLL_INTERVAL_S = 0.5


def wait_for_condition(
    fetch_resource: Callable[[], ResourceDocument],
    condition: str,
    timeout_s: float,
    *alternatives: str,
) -> None:
    """Polls until a resource reaches the given phase or condition, or one of ``alternatives``.

    ``fetch_resource`` returns the current resource document. Raises Unavailable with the reason on
    timeout.
    """
    deadline = time.monotonic() + timeout_s
    while True:
        resource = fetch_resource()
        if any(_is_condition_met(resource, each) for each in (condition, *alternatives)):
            return
        if time.monotonic() >= deadline:
            raise _timeout_error(resource, condition, timeout_s)
        time.sleep(_POLL_INTERVAL_S)


def wait_until_deleted(
    fetch_resource: Callable[[], ResourceDocument],
    fetch_status: Callable[[], Iterable[ProcessStatus]],
    timeout_s: float,
) -> None:
    """Waits until a resource is deleted and, for a deployment, its model has stopped serving.

    ``fetch_status`` returns the ``tondo status`` rows for a deployment, and no rows for other
    kinds. If the deployment was already deleted, its model is unknown, so this waits for all
    orphaned models to stop. Raises Unavailable on timeout.
    """
    deadline, model = time.monotonic() + timeout_s, ""
    while True:
        try:
            resource = fetch_resource()
        except NotFound:
            draining_processes = [
                row["process"] for row in fetch_status() if is_draining_row(row["process"], model)
            ]
            if not draining_processes:
                return
            message = f"{draining_processes[0]} is still serving after {timeout_s:g} s"
            error = Unavailable(message, "Run tondo status.")
        else:
            address = f"{resource['kind']}/{resource['metadata']['name']}"
            if resource["kind"] == "Deployment":
                model = resource["spec"].get("model") or resource["spec"]["family"]
            error = Unavailable(f"{address} still exists", f"Run: tondo delete {address}")
        if time.monotonic() >= deadline:
            raise error
        time.sleep(_POLL_INTERVAL_S)


def _is_condition_met(resource: ResourceDocument, condition: str) -> bool:
    status, name = resource["status"], condition.lower()
    if status["observedGeneration"] < resource["metadata"]["generation"] and status["phase"]:
        return False
    true_conditions = [each["type"].lower() for each in status["conditions"] if each["status"]]
    return name in (status["phase"].lower(), *true_conditions)


def _timeout_error(resource: ResourceDocument, condition: str, timeout_s: float) -> Unavailable:
    address, status = f"{resource['kind']}/{resource['metadata']['name']}", resource["status"]
    ready_condition = next((each for each in status["conditions"] if each["type"] == "Ready"), None)
    message = (
        f": {ready_condition['message']}" if ready_condition and ready_condition["message"] else ""
    )
    phase = status["phase"] or "not reconciled yet"
    return Unavailable(
        f"{address} is not {condition} after {timeout_s:g} s, but {phase}{message}",
        (ready_condition["hint"] if ready_condition else "")
        or f"Run tondo why {address}, or tondo status.",
    )
