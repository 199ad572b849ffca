"""Determines which version a monitor watches, and which served versions it skips."""

from __future__ import annotations

from contextlib import suppress

from tondo.app.catalog.deployment_status import progress_of
from tondo.app.catalog.production import production_version
from tondo.app.catalog.resources import Resource, StoredResource, is_default_monitor
from tondo.app.catalog.specs import DeploymentSpec
from tondo.app.catalog.store import Catalog
from tondo.app.errors import NotFound
from tondo.app.monitoring.policy.default_monitors import default_name
from tondo.training.gallery import Gallery, ModelVersion


def watched_version(
    catalog: Catalog, gallery: Gallery, monitor: Resource
) -> tuple[ModelVersion, list[str]]:
    """The version that a monitor compares with, and remarks on the deployments that serve others.

    A default monitor watches what its deployment serves. Any other watches the champion, or
    without one, the newest version that is served. Raises NotFound if there is neither.
    """
    family, served = monitor.spec["family"], {}
    for stored in catalog.list("Deployment"):
        if stored.resource.spec["family"] == family:
            with suppress(NotFound):  # it has no version yet, so no requests either
                served[stored.resource.name] = _served_version(gallery, stored)
    defaults = {default_name(name): version for name, version in served.items()}
    if is_default_monitor(monitor) and monitor.name in defaults:
        version = defaults[monitor.name]
    else:
        try:
            version = production_version(catalog, gallery, family)
        except NotFound:
            if not served:
                raise
            version = max(served.values(), key=lambda each: each.version)
    remarks = [
        f"excludes requests to {name}, which serves version {other.version}"
        for name, other in served.items()
        if other.version != version.version
    ]
    return version, remarks


def _served_version(gallery: Gallery, deployment: StoredResource) -> ModelVersion:
    spec = DeploymentSpec.model_validate(deployment.resource.spec)
    serving = progress_of(deployment.status).serving
    return gallery.get(spec.family, serving.version if serving else spec.reference)
