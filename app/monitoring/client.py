"""The Python API for checking models in production."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.arguments import Length, Moment, length_text, time_text
from tondo.app.client.calls import Calls
from tondo.app.client.display import Listing, as_result
from tondo.features.system.lazy import lazy_module

if TYPE_CHECKING:
    from tondo.app.monitoring import operations
    from tondo.app.monitoring.results.drift import MonitorCheck
    from tondo.app.monitoring.results.quality import LiveQuality, ModelHealth
    from tondo.app.monitoring.results.served import ConsistencyCheck
else:
    operations = lazy_module("tondo.app.monitoring.operations")


class MonitoringMethods(Calls):
    """The methods of ``Store`` and ``Remote`` for checking models in production."""

    def check(self, service: str) -> ConsistencyCheck:
        """Compares served feature values with their offline recomputation."""
        return as_result(self._work(operations.check, f"check {service}", service=service))

    def check_monitor(self, monitor: str, until: Moment | None = None) -> MonitorCheck:
        """Compares recent data with the champion's training data."""
        request = {"until": time_text(until)}
        title = f"monitor {monitor}"
        return as_result(
            self._work(operations.check_monitor, title, monitor=monitor, request=request)
        )

    def quality(
        self,
        family: str,
        *,
        since: Moment | None = None,
        until: Moment | None = None,
        every: Length | None = None,
        within: Length = "7d",
    ) -> LiveQuality:
        """Scores each version's logged predictions on outcomes that became known ``within`` a time.

        There is one row for each version and, with ``every``, for each step of time.
        """
        request = {"from": time_text(since), "until": time_text(until)}
        request |= {"every": length_text(every), "within": length_text(within)}
        title = f"quality {family}"
        return as_result(self._work(operations.quality, title, family=family, request=request))

    def model_health(self, family: str = "") -> Listing[ModelHealth]:
        """How well models are maintained: the findings on each champion, the worst first."""
        return Listing(self._do(operations.health, family=family))
