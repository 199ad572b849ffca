"""The route for the platform's recent metrics."""

from __future__ import annotations

from fastapi import Request

from tondo.app.access.roles import Role
from tondo.app.api.project_metrics import visible_metric_lines
from tondo.app.api.recent_metrics import RecentMetrics
from tondo.app.api.results.platform import RecentMetricSeries
from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.operations.declaring import Scope
from tondo.app.times import format_time

routes = RouteGroup("Observations")


@routes.add("GET", "/metrics", Role.VIEWER, Scope.CHOSEN)
def metrics(
    request: Request, platform: PlatformDep, who: Caller
) -> dict[str, list[RecentMetricSeries]]:
    """Returns the platform's metrics for the last three hours, at one-minute resolution.

    Project members see only their own stream metrics and gateway costs.
    """
    recent_metrics: RecentMetrics = request.app.state.metrics
    return {
        name: [
            {
                "labels": line.labels,
                "points": [(format_time(timestamp), value) for timestamp, value in line.points],
            }
            for line in lines
        ]
        for name, lines in visible_metric_lines(
            recent_metrics, platform, who, recent_metrics.label_names
        ).items()
    }
