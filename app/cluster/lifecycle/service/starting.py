"""Starts and restarts the platform, including the control API and optional services."""

from __future__ import annotations

from tondo.app.cluster.lifecycle.service import up as core_processes
from tondo.app.cluster.lifecycle.service.optional_services import (
    replace_running_services,
    resume_services,
)
from tondo.app.errors import Conflict
from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_failures
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.stores.installation import Installation
from tondo.features.system.progress import ProgressCallback


def up(platform: Platform, address: str | None, report: ProgressCallback) -> str:
    """Starts any platform processes that are not running; returns a summary."""
    _refuse_outdated_home(platform.home, address)
    return start_processes(platform, address, report)


def _refuse_outdated_home(home: Home, address: str | None = None) -> None:
    if home.handover.exists():
        raise Conflict(
            f"{home.root} may be outdated, because of a takeover",
            f"To run the platform here: tondo up --take-over --address {address or 'auto'}",
        )


def start_processes(platform: Platform, address: str | None, report: ProgressCallback) -> str:
    """Starts the missing processes, even during a takeover; returns a summary."""
    with audit_failures(platform, PLATFORM_KIND, "settings", "start"):  # such as a port in use
        summary = core_processes.up(platform, address, report, _await_api, alongside=_deploy_api)
    return _resume_and_summarize(platform, summary, "tondo up")


def restart(platform: Platform, report: ProgressCallback) -> str:
    """Restarts a running platform's processes and returns a summary."""
    _refuse_outdated_home(platform.home)
    with audit_failures(platform, PLATFORM_KIND, "settings", "restart"):
        summary = core_processes.restart(platform, report, serve_all)
    return _resume_and_summarize(platform, summary, "tondo restart")


def serve_all(platform: Platform, cluster: Cluster) -> None:
    """Starts the control API and redeploys the optional services that are running."""
    _deploy_api(platform, cluster)
    _await_api(platform, cluster)
    replace_running_services(platform, cluster)


def suspend_api(platform: Installation) -> None:
    """Makes the control API respond with 503 until the platform is started again."""
    if platform.settings.http.api != "off":
        from tondo.app.api.placeholder import deploy_placeholder

        deploy_placeholder(platform.home)


def _resume_and_summarize(platform: Platform, summary: str, command: str) -> str:
    """Resumes the optional services and appends their status lines to ``summary``."""
    with core_processes.lifecycle_lock(platform.home, command):
        lines = resume_services(platform)
    if lines:
        summary = summary.replace(core_processes.NOTHING_TO_DO, "already up", 1)
    return "\n".join([summary, *lines])


def _deploy_api(platform: Installation, cluster: Cluster) -> None:
    if platform.settings.http.api != "off":
        # Imported late because Ray reads its settings at import time.
        from tondo.app.api.on_ray import deploy_api

        deploy_api(cluster)


def _await_api(platform: Installation, cluster: Cluster) -> None:
    if platform.settings.http.api != "off":
        from tondo.app.api.on_ray import await_api

        await_api(cluster)
