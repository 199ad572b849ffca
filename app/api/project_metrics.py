"""Filters metrics by the caller's project access."""

from __future__ import annotations

from collections.abc import Collection

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.api.recent_metrics import MetricLine, RecentMetrics
from tondo.app.catalog.ownership import projects_by_subject
from tondo.app.installation.compose import Platform


def visible_metric_lines(
    recent_metrics: RecentMetrics,
    platform: Platform,
    identity: Identity,
    metrics: Collection[str],
    by: int = 0,
) -> dict[str, list[MetricLine]]:
    """Returns the metric series visible to the caller; see ``RecentMetrics.lines`` for ``by``.

    Members see their own streams and gateway costs. The other metrics aggregate all projects, so
    they require a role in all projects.
    """
    now = platform.clock.now()
    if identity.may(Role.VIEWER, ALL_PROJECTS):
        return {name: recent_metrics.lines(name, now, by) for name in metrics}
    with platform.catalog() as catalog:
        projects = projects_by_subject(catalog.resources("Source"))

    def is_visible(label: str, value: str) -> bool:
        project = value if label == "project" else projects.get(f"streams/{value}", "")
        return identity.may(Role.VIEWER, project)

    return {
        name: [
            line for line in recent_metrics.lines(name, now) if is_visible(names[0], line.labels[0])
        ]
        for name, names in recent_metrics.label_names.items()
        if name in metrics and names and names[0] in ("project", "stream")
    }
