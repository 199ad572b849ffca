"""The default monitors of deployed models that have none: pure functions."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.resources import (
    DEFAULT_MONITOR_LABELS,
    Resource,
    Stored,
    is_default_monitor,
    make,
)
from tondo.app.catalog.specs import CHAMPION, DeploymentSpec

_SUFFIX = ".served"


def default_name(deployment: str) -> str:
    """The name of a deployment's default monitor."""
    return f"{deployment}{_SUFFIX}"


def monitors_to_change(
    deployments: Iterable[Resource], monitors: Sequence[Stored]
) -> list[Put | Delete]:
    """Keeps one default monitor for each version or alias of a family that is deployed.

    They compare what replicas have counted, which costs next to nothing. A declared monitor watches
    the champion, and so replaces only that default.
    """
    declared = {
        (m.resource.spec["family"], CHAMPION)
        for m in monitors
        if not is_default_monitor(m.resource)
    }
    defaults = {m.resource.name: m for m in monitors if is_default_monitor(m.resource)}
    taken = {m.resource.name for m in monitors} - defaults.keys()
    chosen: dict[tuple[str, int | str], Resource] = {}
    # Of several deployments, one that has a monitor keeps it.
    for deployment in sorted(deployments, key=lambda each: default_name(each.name) in defaults):
        spec = DeploymentSpec.model_validate(deployment.spec)
        served = spec.family, spec.reference
        if served not in declared and default_name(deployment.name) not in taken:
            chosen[served] = deployment
    wanted = {default_name(deployment.name): deployment for deployment in chosen.values()}
    changes: list[Put | Delete] = [
        Delete("Monitor", name, stored.version)
        for name, stored in defaults.items()
        if name not in wanted or wanted[name].spec["family"] != stored.resource.spec["family"]
    ]
    for name, deployment in wanted.items():
        if name not in defaults:
            fields = {"family": deployment.spec["family"], "rows": "served"}
            monitor = make(
                "Monitor", name, fields, project=deployment.project, labels=DEFAULT_MONITOR_LABELS
            )
            changes.append(Put(monitor, 0))
    return changes
