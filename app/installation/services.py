"""Tracks which optional services are enabled, so that ``tondo up`` can restart them."""

from __future__ import annotations

import json
from dataclasses import dataclass

from tondo.app.errors import DamagedData
from tondo.app.installation.home import Home
from tondo.features.system.files import write_private_file

_FORMAT_VERSION = 1


@dataclass(frozen=True, slots=True)
class Service:
    """An optional service, such as the GenAI Gateway.

    Attributes:
        name: The identifier stored in ``services.json``.
        title: The display name.
        application: The Serve application name.
        command: The CLI command group that starts and stops the service.
    """

    name: str
    title: str
    application: str
    command: str


GATEWAY = Service("gateway", "GenAI Gateway", "tondo-llm", "tondo llm")
MLFLOW = Service("mlflow", "MLflow server", "tondo-mlflow", "tondo mlflow")
SERVICES = (GATEWAY, MLFLOW)


def enabled_services(home: Home) -> list[Service]:
    """Returns the enabled services. Raises DamagedData if the services file is corrupt."""
    try:
        names = json.loads(home.services.read_text())["started"]
        return [service for service in SERVICES if service.name in names]
    except FileNotFoundError:
        return []
    except ValueError, KeyError, TypeError:
        hint = "Delete the file, then run tondo llm start or tondo mlflow start as needed."
        raise DamagedData(f"{home.services} is damaged", hint) from None


def set_service_enabled(home: Home, service: Service, is_enabled: bool) -> None:
    """Marks a service as enabled or disabled. Raises DamagedData if the file is corrupt."""
    old_services = set(enabled_services(home))
    new_services = old_services | {service} if is_enabled else old_services - {service}
    if new_services != old_services:
        record = {"version": _FORMAT_VERSION, "started": sorted(each.name for each in new_services)}
        write_private_file(home.services, json.dumps(record))


def running_services() -> list[Service]:
    """Returns the services with at least one running replica. Requires a cluster connection."""
    from ray import serve

    running_apps = {
        name
        for name, application in serve.status().applications.items()
        if any(
            deployment.replica_states.get("RUNNING")
            for deployment in application.deployments.values()
        )
    }
    return [service for service in SERVICES if service.application in running_apps]
