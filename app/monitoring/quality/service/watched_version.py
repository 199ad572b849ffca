"""Determines which version a monitor watches, and which served versions it skips."""

from __future__ import annotations

from contextlib import suppress

from tondo.app.catalog.production import production_version, served_version
from tondo.app.catalog.resources import Resource, is_default_monitor
from tondo.app.catalog.store import Catalog
from tondo.app.errors import NotFound
from tondo.app.monitoring.quality.policy.default_monitors import default_monitor_name
from tondo.training.gallery import Gallery, ModelVersion


def resolve_monitored_version(
    catalog: Catalog, gallery: Gallery, monitor: Resource
) -> tuple[ModelVersion, list[str]]:
    """Returns a monitor's baseline version, plus notes on deployments serving other versions.

    A default monitor uses its deployment's version. Other monitors use the champion, falling back
    to the newest served version. Raises NotFound if neither exists.
    """
    family, served_versions = monitor.spec["family"], {}
    for deployment in catalog.list("Deployment"):
        if deployment.resource.spec["family"] == family:
            with suppress(NotFound):  # it has no version yet, so no requests either
                served_versions[deployment.resource.name] = served_version(gallery, deployment)
    version_by_monitor = {
        default_monitor_name(name): version for name, version in served_versions.items()
    }
    if is_default_monitor(monitor) and monitor.name in version_by_monitor:
        version = version_by_monitor[monitor.name]
    else:
        try:
            version = production_version(catalog, gallery, family)
        except NotFound:
            if not served_versions:
                raise
            version = max(served_versions.values(), key=lambda candidate: candidate.version)
    remarks = [
        f"excludes requests to {name}, which serves version {other_version.version}"
        for name, other_version in served_versions.items()
        if other_version.version != version.version
    ]
    return version, remarks
