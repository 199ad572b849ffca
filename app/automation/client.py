"""The Python API for schedules."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.calls import OperationClient
from tondo.app.client.display import as_result
from tondo.app.client.lazy_operations import lazy_operations

if TYPE_CHECKING:
    from tondo.app.automation import operations
    from tondo.app.automation.results import ScheduleBackfillResult
else:
    operations = lazy_operations("tondo.app.automation.operations")


class AutomationMethods(OperationClient):
    """Schedule methods shared by ``Store`` and ``Remote``."""

    def backfill(
        self, schedule: str, span: str, *, dry_run: bool = False
    ) -> ScheduleBackfillResult:
        """Trains a model for each past occurrence of a schedule, in order.

        Args:
            schedule: The name of a cron schedule.
            span: A time range as ``FROM/UNTIL``, or one UTC day.
            dry_run: List the scheduled times without training.
        """
        request, title = {"span": span, "dryRun": dry_run}, f"backfill {schedule}"
        return as_result(
            self._run_long_operation(operations.backfill, title, schedule=schedule, request=request)
        )
