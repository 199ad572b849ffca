"""Pure functions that plan default monitors for deployments and scheduled predictions."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.resources import (
    DEFAULT_MONITOR_LABELS,
    Resource,
    StoredResource,
    is_default_monitor,
    make,
)
from tondo.app.catalog.specs import CHAMPION, DeploymentSpec

_DEFAULT_MONITOR_SUFFIX = ".served"


def default_monitor_name(deployment: str) -> str:
    """Returns the name of a deployment's default monitor."""
    return f"{deployment}{_DEFAULT_MONITOR_SUFFIX}"


def plan_monitor_changes(
    deployments: Iterable[Resource],
    monitors: Sequence[StoredResource],
    scoring: Iterable[Resource] = (),
) -> list[Put | Delete]:
    """Plans the changes needed to have one default monitor per deployed version or alias.

    Default monitors use the replicas' histograms, so they are cheap. A declared monitor watches the
    champion, and replaces only the champion's default monitor. A family that is ``scoring`` a table
    on a schedule gets one for those rows, unless one is declared.
    """
    monitored_versions = {
        (m.resource.spec["family"], CHAMPION)
        for m in monitors
        if not is_default_monitor(m.resource) and m.resource.spec["rows"] != "scored"
    }
    default_monitors = {m.resource.name: m for m in monitors if is_default_monitor(m.resource)}
    used_names = {m.resource.name for m in monitors} - default_monitors.keys()
    deployment_by_version: dict[tuple[str, int | str], Resource] = {}
    # If several deployments serve the same version, prefer the one that already has a monitor.
    for deployment in sorted(
        deployments, key=lambda resource: default_monitor_name(resource.name) in default_monitors
    ):
        spec = DeploymentSpec.model_validate(deployment.spec)
        key = spec.family, spec.reference
        if (
            key not in monitored_versions
            and default_monitor_name(deployment.name) not in used_names
        ):
            deployment_by_version[key] = deployment
    targets = {
        default_monitor_name(each.name): (each.spec["family"], "served", each.project)
        for each in deployment_by_version.values()
    }
    declared = (m.resource.spec for m in monitors if m.resource.name in used_names)
    watched_families = {spec["family"] for spec in declared if spec["rows"] == "scored"}
    for family in (each for each in scoring if each.name not in watched_families):
        if (name := f"{family.name}.scored") not in used_names:
            targets[name] = family.name, "scored", family.project
    changes: list[Put | Delete] = [
        Delete("Monitor", name, stored_monitor.version)
        for name, stored_monitor in default_monitors.items()
        if name not in targets or targets[name][0] != stored_monitor.resource.spec["family"]
    ]
    for name, (family_name, rows, project) in targets.items():
        if name not in default_monitors:
            fields = {"family": family_name, "rows": rows}
            monitor = make("Monitor", name, fields, project=project, labels=DEFAULT_MONITOR_LABELS)
            changes.append(Put(monitor, 0))
    return changes
