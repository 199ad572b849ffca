"""Health check for the optional services: the gateway and the MLflow server."""

from __future__ import annotations

from collections.abc import Callable, Collection

from tondo.app.check_failures import Unknown
from tondo.app.installation.services import Service, enabled_services, running_services
from tondo.app.installation.stores.installation import Installation
from tondo.features.durations import MINUTE

_GRACE_PERIOD = 2 * MINUTE
"""Grace period that allows for platform startup and for Serve to replace a replica."""


class ServiceCheck:
    """Detects optional services that were started but are no longer running."""

    def __init__(
        self,
        platform: Installation,
        list_running: Callable[[], Collection[Service]] = running_services,
    ) -> None:
        self._platform, self._list_running = platform, list_running
        self._down_since: dict[Service, int] = {}

    def __call__(self) -> str | Unknown:
        """Describes the services that are down. Returns ``Unknown`` while one may be starting."""
        if self._platform.home.handover.exists():  # the other cluster may be serving them
            return Unknown()
        now, expected_services = self._platform.clock.now(), enabled_services(self._platform.home)
        live_services = self._list_running() if expected_services else ()
        self._down_since = {
            service: self._down_since.get(service, now)
            for service in expected_services
            if service not in live_services
        }
        down_services = [
            name
            for name, down_since in self._down_since.items()
            if now - down_since >= _GRACE_PERIOD
        ]
        if self._down_since and not down_services:
            return Unknown()
        return "; ".join(f"the {service.title} is down" for service in down_services)
