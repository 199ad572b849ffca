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
    """The addresses of those resources that need this one, sorted."""
    return sorted(
        other.address
        for other in others
        if resource.address in needs_of(other)
        or falls_back_on(other, resource)
        or tries(other, resource)
        or is_part_of(other, resource)
    )


def needs_of(resource: Resource) -> set[str]:
    """The addresses of the resources that a resource is made of or reads."""
    if is_default_monitor(resource):
        return set()  # it goes with what it watches
    definition = resource.definition
    if isinstance(definition, Source):
        return {f"FeatureView/{one.view.name}" for one in definition.joined_views}
    if isinstance(definition, FeatureView):
        return {f"Entity/{definition.entity.name}", f"Source/{definition.source.name}"}
    if isinstance(definition, FeatureService):
        return _views(members_of(definition))
    if isinstance(definition, RequestView):
        reads = (name for feature in definition.features.values() for name in feature.names())
        others = (read[1:] for read in reads if read.startswith("@") and ":" in read)
        return _views(other.partition(":")[0].partition("@")[0] for other in others)
    named = named_in(resource)
    return set() if named is None or is_pattern(named[1]) else {"/".join(named)}


def named_in(resource: Resource) -> tuple[str, str] | None:
    """The kind that a resource names in its spec, and the name, which can be a pattern."""
    if resource.kind not in NAMED:
        return None
    kind, field = naming_field(resource)
    return kind, str(resource.spec[field])


def naming_field(resource: Resource) -> tuple[str, str]:
    """The kind that a resource of a kind in ``NAMED`` names, and the field of its spec."""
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
"""The kind that a resource usually names in a field of its spec, and that field."""


def _views(names: Iterable[str]) -> set[str]:
    """Both kinds of view share one namespace, so at most one of the two addresses exists."""
    return {f"{kind}/{name}" for name in names for kind in ("FeatureView", "RequestView")}
