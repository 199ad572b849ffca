"""Turns an optional service on or off, and records that in the audit log."""

from __future__ import annotations

from collections.abc import Callable

from tondo.app.installation.audit_log.record import PLATFORM, audit_attempt, audit_failures
from tondo.app.installation.cluster import Cluster, require_connection
from tondo.app.installation.compose import Platform
from tondo.app.installation.services import Service, set_started, started_services


def start_service(
    platform: Platform, service: Service, deploy: Callable[[Cluster], object]
) -> Cluster:
    """Starts or replaces a service, which then runs whenever the platform does.

    Raises Unavailable if the platform is down, or if the service does not start.
    """
    with audit_failures(platform, PLATFORM, service.name, "start"):
        cluster = require_connection(platform.cluster())
    with audit_attempt(platform, PLATFORM, service.name, "start"):
        deploy(cluster)
        set_started(platform.home, service, True)
    return cluster


def stop_service(platform: Platform, service: Service, undeploy: Callable[[], object]) -> None:
    """Stops a service until it is started again. Raises Unavailable if there is nothing to stop.

    While the platform is down, this keeps the next ``tondo up`` from starting the service.
    """
    cluster = platform.cluster()
    with audit_failures(platform, PLATFORM, service.name, "stop"):
        if cluster is not None or service not in started_services(platform.home):
            require_connection(cluster)  # first: Ray reads its settings when it is imported
    with audit_attempt(platform, PLATFORM, service.name, "stop"):
        set_started(platform.home, service, False)
        if cluster is not None:
            undeploy()
