"""Remembers which optional services were started, so that ``tondo up`` starts them again."""

from __future__ import annotations

import json
from dataclasses import dataclass

from tondo.app.access.keys import write_private
from tondo.app.errors import DamagedData
from tondo.app.installation.home import Home

_VERSION = 1


@dataclass(frozen=True, slots=True)
class Service:
    """An optional service: its key in the record, its title, and its Serve application.

    ``command`` is the group of commands that starts and stops it.
    """

    name: str
    title: str
    application: str
    command: str


GATEWAY = Service("gateway", "GenAI Gateway", "tondo-llm", "tondo llm")
MLFLOW = Service("mlflow", "MLflow server", "tondo-mlflow", "tondo mlflow")
SERVICES = (GATEWAY, MLFLOW)


def started_services(home: Home) -> list[Service]:
    """The services that should run while the platform does. Raises DamagedData."""
    try:
        names = json.loads(home.services.read_text())["started"]
        return [service for service in SERVICES if service.name in names]
    except FileNotFoundError:
        return []
    except (ValueError, KeyError, TypeError):
        hint = "Delete it, and run tondo llm start or tondo mlflow start if you use them."
        raise DamagedData(f"{home.services} is damaged", hint) from None


def set_started(home: Home, service: Service, is_started: bool) -> None:
    """Records that a service was started or stopped. Raises DamagedData."""
    before = set(started_services(home))
    after = before | {service} if is_started else before - {service}
    if after != before:
        record = {"version": _VERSION, "started": sorted(each.name for each in after)}
        write_private(home.services, json.dumps(record))


def running_services() -> list[Service]:
    """The services that have a running replica. This process must be connected to the cluster."""
    from ray import serve

    running = {
        name
        for name, application in serve.status().applications.items()
        if any(each.replica_states.get("RUNNING") for each in application.deployments.values())
    }
    return [service for service in SERVICES if service.application in running]
