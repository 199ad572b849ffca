"""Finds the resources that depend on another one."""

from __future__ import annotations

from collections.abc import Iterable

from tondo.app.catalog.chains import is_part_of
from tondo.app.catalog.definitions import members_of
from tondo.app.catalog.experiment_status import tries
from tondo.app.catalog.resources import Resource, is_default_monitor
from tondo.app.catalog.selecting import is_pattern
from tondo.app.catalog.served_models import falls_back_on
from tondo.app.catalog.specs import DRIFT
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureService, FeatureView, RequestView


def dependents_of(resource: Resource, others: Iterable[Resource]) -> list[str]:
    """Returns the sorted addresses of the resources that depend on ``resource``."""
    return sorted(
        other.address
        for other in others
        if resource.address in needs_of(other)
        or falls_back_on(other, resource)
        or tries(other, resource)
        or is_part_of(other, resource)
    )


def needs_of(resource: Resource) -> set[str]:
    """Returns the addresses of a resource's direct dependencies."""
    if is_default_monitor(resource):
        return set()  # deleted together with its deployment
    definition = resource.definition
    if isinstance(definition, Source):
        return {f"FeatureView/{join.view.name}" for join in definition.joined_views}
    if isinstance(definition, FeatureView):
        return {f"Entity/{definition.entity.name}", f"Source/{definition.source.name}"}
    if isinstance(definition, FeatureService):
        return _views(members_of(definition))
    if isinstance(definition, RequestView):
        reads = (name for feature in definition.features.values() for name in feature.names())
        others = (read[1:] for read in reads if read.startswith("@") and ":" in read)
        return _views(other.partition(":")[0].partition("@")[0] for other in others)
    reference = named_in(resource)
    return set() if reference is None or is_pattern(reference[1]) else {"/".join(reference)}


def named_in(resource: Resource) -> tuple[str, str] | None:
    """Returns the kind and name (or name pattern) that a resource's spec refers to, if any."""
    if resource.kind not in NAMED:
        return None
    kind, field = naming_field(resource)
    return kind, str(resource.spec[field])


def naming_field(resource: Resource) -> tuple[str, str]:
    """Returns the kind that a resource refers to and the spec field that holds the reference."""
    if resource.kind == "Rule" and resource.spec.get("when", DRIFT) != DRIFT:
        return "ModelFamily", "given"
    if resource.kind == "Schedule" and resource.spec.get("view"):
        return "FeatureView", "view"
    return NAMED[resource.kind]


NAMED = {
    "Deployment": ("ModelFamily", "family"),
    "ModelFamily": ("FeatureService", "service"),
    "Monitor": ("ModelFamily", "family"),
    "Rule": ("Monitor", "given"),
    "Schedule": ("ModelFamily", "family"),
}
"""Maps each kind to the kind it usually refers to and the spec field with that reference."""


def _views(names: Iterable[str]) -> set[str]:
    """Both kinds of view share one namespace, so at most one of the two addresses exists."""
    return {f"{kind}/{name}" for name in names for kind in ("FeatureView", "RequestView")}
