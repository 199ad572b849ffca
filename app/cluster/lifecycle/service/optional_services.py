"""Restarts the optional services (GenAI Gateway, MLflow server) along with the platform."""

from __future__ import annotations

import math

from tondo.app.api.tracking.deployment import deploy_mlflow
from tondo.app.check_failures import to_inconclusive_check
from tondo.app.errors import DamagedData
from tondo.app.installation.cluster import Cluster, require_connection
from tondo.app.installation.compose import Platform
from tondo.app.installation.services import (
    GATEWAY,
    Service,
    enabled_services,
    running_services,
)

_RESUME_TIMEOUT_S = 300.0
"""Prevents ``tondo up`` from hanging when the cluster lacks the resources for a service."""


def replace_running_services(platform: Platform, cluster: Cluster) -> None:
    """Redeploys the optional services that are running. Raises Unavailable on failure."""
    for service in running_services():
        _deploy_service(platform, cluster, service)


def resume_services(platform: Platform) -> list[str]:
    """Starts any enabled services that are not running, and returns a status line for each.

    Failures are returned as warnings so that they do not prevent serving predictions.
    """
    try:
        services = enabled_services(platform.home)
    except DamagedData as error:
        return [f"warning: {error.what}. {error.hint}"]
    if not services:
        return []
    cluster = require_connection(platform.cluster())
    active_services = running_services()
    return [
        _resume_service(platform, cluster, service)
        for service in services
        if service not in active_services
    ]


def _resume_service(platform: Platform, cluster: Cluster, service: Service) -> str:
    try:
        _deploy_service(platform, cluster, service, _RESUME_TIMEOUT_S)
    except Exception as error:  # also a missing extra, and Ray's own errors
        hint = f"Once that is fixed, run: {service.command} start"
        return f"warning: the {service.title} is down: {to_inconclusive_check(error).why}. {hint}"
    return f"started the {service.title}"


def _deploy_service(
    platform: Platform, cluster: Cluster, service: Service, timeout_s: float = math.inf
) -> None:
    if service is GATEWAY:
        from tondo.app.serving.llm import deploy_gateway

        deploy_gateway(platform, cluster, timeout_s)
    else:
        deploy_mlflow(cluster, timeout_s)
