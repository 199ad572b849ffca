"""The Python API for checking models in production."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.arguments import (
    DurationLike,
    TimestampLike,
    family_name,
    format_duration_arg,
    format_time_arg,
)
from tondo.app.client.display import Listing, as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.client.objects import ObjectClient

if TYPE_CHECKING:
    from tondo.app.monitoring import operations
    from tondo.app.monitoring.results.drift import MonitorCheck
    from tondo.app.monitoring.results.quality import LiveQuality, ModelHealth
    from tondo.app.monitoring.results.served import ConsistencyCheck
    from tondo.features.definitions.views import FeatureService
    from tondo.training.canvas import CanvasModel
else:
    operations = lazy_operations("tondo.app.monitoring.operations")


class MonitoringMethods(ObjectClient):
    """Monitoring methods shared by ``Store`` and ``Remote``."""

    def check(self, service: str | FeatureService) -> ConsistencyCheck:
        """Compares served feature values with their offline recomputation."""
        service = self._applied_name(service)
        return as_result(
            self._run_long_operation(operations.check, f"check {service}", service=service)
        )

    def check_monitor(self, monitor: str, until: TimestampLike | None = None) -> MonitorCheck:
        """Checks for drift by comparing recent data with the champion's training data.

        Args:
            monitor: The monitor's name.
            until: The end of the monitor's window. Defaults to now.
        """
        request = {"until": format_time_arg(until)}
        title = f"monitor {monitor}"
        return as_result(
            self._run_long_operation(
                operations.check_monitor, title, monitor=monitor, request=request
            )
        )

    def quality(
        self,
        family: str | CanvasModel,
        *,
        since: TimestampLike | None = None,
        until: TimestampLike | None = None,
        every: DurationLike | None = None,
        within: DurationLike | None = None,
    ) -> LiveQuality:
        """Evaluates each version's logged predictions against ground truth.

        Args:
            family: The model family.
            since: Use only predictions made at or after this time.
            until: Use only predictions made before this time.
            every: Return one row per version and interval of this length, such as ``1d``.
            within: The maximum delay between a prediction and its outcome. Defaults to the
                label's own delay, or else seven days.
        """
        request = {"from": format_time_arg(since), "until": format_time_arg(until)}
        request |= {"every": format_duration_arg(every), "within": format_duration_arg(within)}
        family = family_name(family)
        title = f"quality {family}"
        return as_result(
            self._run_long_operation(operations.quality, title, family=family, request=request)
        )

    def model_health(self, family: str | CanvasModel = "") -> Listing[ModelHealth]:
        """Returns the health findings for each champion, least healthy first.

        Args:
            family: The model family to check. Defaults to all families.
        """
        return Listing(self._run_operation(operations.health, family=family_name(family)))
