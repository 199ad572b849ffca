"""Enables and disables optional services, with audit logging."""

from __future__ import annotations

from collections.abc import Callable

from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_attempt, audit_failures
from tondo.app.installation.cluster import Cluster, require_connection
from tondo.app.installation.compose import Platform
from tondo.app.installation.services import Service, enabled_services, set_service_enabled


def start_service(
    platform: Platform, service: Service, deploy: Callable[[Cluster], object]
) -> Cluster:
    """Deploys an optional service and enables it, so that ``tondo up`` starts it in the future.

    Raises Unavailable if the platform is down, or if the service does not start.
    """
    with audit_failures(platform, PLATFORM_KIND, service.name, "start"):
        cluster = require_connection(platform.cluster())
    with audit_attempt(platform, PLATFORM_KIND, service.name, "start"):
        deploy(cluster)
        set_service_enabled(platform.home, service, True)
    return cluster


def stop_service(platform: Platform, service: Service, undeploy: Callable[[], object]) -> None:
    """Stops an optional service and disables it, so that ``tondo up`` no longer starts it.

    Raises Unavailable if the platform is down and the service is not enabled.
    """
    cluster = platform.cluster()
    with audit_failures(platform, PLATFORM_KIND, service.name, "stop"):
        if cluster is not None or service not in enabled_services(platform.home):
            require_connection(cluster)  # first: Ray reads its settings when it is imported
    with audit_attempt(platform, PLATFORM_KIND, service.name, "stop"):
        set_service_enabled(platform.home, service, False)
        if cluster is not None:
            undeploy()
