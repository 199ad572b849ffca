"""Starts and stops the optional services: the GenAI Gateway and the MLflow server."""

from __future__ import annotations

import math

from tondo.app.alerts.policy.findings import failure_of
from tondo.app.alerts.service.service_health import running_services
from tondo.app.errors import DamagedData, Unavailable
from tondo.app.installation.audit_log.record import PLATFORM, failure_on_record, on_record
from tondo.app.installation.cluster import Cluster, connected
from tondo.app.installation.compose import Platform
from tondo.app.installation.services import GATEWAY, Service, set_started, started_services

_RESUME_TIMEOUT_S = 300.0
"""``tondo up`` must return even if the cluster has no room for a service."""


def start_service(platform: Platform, service: Service) -> Cluster:
    """Starts or replaces a service, which then runs whenever the platform does.

    Raises Unavailable if the platform is down, or if the service does not start.
    """
    with failure_on_record(platform, PLATFORM, service.name, "start"):
        cluster = connected(platform.cluster())
    with on_record(platform, PLATFORM, service.name, "start"):
        _deploy(platform, cluster, service)
        set_started(platform.home, service, True)
    return cluster


def stop_service(platform: Platform, service: Service) -> None:
    """Stops a service until it is started again. Raises Unavailable if there is nothing to stop.

    While the platform is down, this keeps the next ``tondo up`` from starting the service.
    """
    cluster = platform.cluster()
    with failure_on_record(platform, PLATFORM, service.name, "stop"):
        if cluster is not None or service not in started_services(platform.home):
            connected(cluster)  # first: Ray reads its settings when it is imported
    with on_record(platform, PLATFORM, service.name, "stop"):
        set_started(platform.home, service, False)
        if cluster is None:
            return
        if service is GATEWAY:
            from tondo.app.llm.service.assembly import stop_gateway

            stop_gateway(platform)
        else:
            from tondo.app.api.tracking.on_ray import undeploy

            undeploy()


def replace_running_services(platform: Platform, cluster: Cluster) -> None:
    """Replaces the processes of the services that are running. Raises Unavailable."""
    for service in running_services():
        set_started(platform.home, service, True)  # earlier releases kept no record
        _deploy(platform, cluster, service)


def resume_services(platform: Platform) -> list[str]:
    """Starts the services that should be running but are not, and returns a line about each.

    A failure is reported, not raised, since it must not stop the predictions.
    """
    try:
        services = started_services(platform.home)
    except DamagedData as error:
        return [f"warning: {error.what}. {error.hint}"]
    if not services:
        return []
    cluster = connected(platform.cluster())
    running = running_services()
    return [_resume(platform, cluster, each) for each in services if each not in running]


def _resume(platform: Platform, cluster: Cluster, service: Service) -> str:
    try:
        _deploy(platform, cluster, service, _RESUME_TIMEOUT_S)
    except Exception as error:  # also a missing extra, and Ray's own errors
        retry = f"Once that is fixed, run: {service.command} start"
        return f"warning: the {service.title} is down: {failure_of(error).why}. {retry}"
    return f"started the {service.title}"


def _deploy(
    platform: Platform, cluster: Cluster, service: Service, timeout_s: float = math.inf
) -> None:
    if service is GATEWAY:
        from tondo.app.llm.service.assembly import deploy_gateway

        deploy_gateway(platform, cluster, timeout_s)
        return
    from tondo.app.api.tracking.on_ray import deploy

    try:
        deploy(cluster.home, timeout_s)
    except RuntimeError as error:
        raise Unavailable(f"the MLflow server did not start: {error}", "Run: tondo logs") from error
