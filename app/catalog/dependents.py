"""Resolves dependencies between resources."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from tondo.app.catalog.chains import chain_uses_deployment
from tondo.app.catalog.definitions import referenced_view_names, service_view_names
from tondo.app.catalog.experiment_status import experiment_uses_deployment
from tondo.app.catalog.resources import Resource, is_default_monitor
from tondo.app.catalog.selecting import is_glob_pattern
from tondo.app.catalog.served_models import uses_as_fallback
from tondo.app.catalog.specs import DRIFT
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureService, FeatureView, RequestView, joined_views
from tondo.training.gallery import read_reference


def find_dependents(resource: Resource, others: Iterable[Resource]) -> list[str]:
    """Returns the sorted addresses of the resources that depend on ``resource``."""
    return sorted(
        other.address
        for other in others
        if resource.address in direct_dependencies(other)
        or uses_as_fallback(other, resource)
        or experiment_uses_deployment(other, resource)
        or chain_uses_deployment(other, resource)
        or (other.kind == "Adapter" and resource.address == f"LanguageModel/{other.spec['base']}")
    )


def find_dependencies(resources: Sequence[Resource], others: Iterable[Resource]) -> list[Resource]:
    """Returns those of ``others`` that the resources need, directly or not, and do not replace."""
    remaining = {each.address: each for each in others}
    for each in resources:
        remaining.pop(each.address, None)
    found, pending = [], list(resources)
    while pending:
        for address in sorted(direct_dependencies(pending.pop()) & remaining.keys()):
            found.append(remaining.pop(address))
            pending.append(found[-1])
    return found


def direct_dependencies(resource: Resource) -> set[str]:
    """Returns the addresses of a resource's direct dependencies."""
    if is_default_monitor(resource):
        return set()  # deleted together with its deployment
    definition = resource.definition
    if isinstance(definition, Source):
        views = {f"FeatureView/{join.view.name}" for join in joined_views(definition)}
        return views | {f"Source/{source.name}" for source in definition.inputs.values()}
    if isinstance(definition, FeatureView):
        return {f"Entity/{definition.entity.name}", f"Source/{definition.source.name}"}
    if isinstance(definition, FeatureService):
        return _view_addresses(service_view_names(definition))
    if isinstance(definition, RequestView):
        return _view_addresses(referenced_view_names(definition))
    reference = referenced_resource(resource)
    earlier = {f"Schedule/{name}" for name in resource.spec.get("after", ())}
    if reference is None or is_glob_pattern(reference[1]):
        return earlier
    label_sources = (f"Source/{name}" for name in resource.spec.get("label_sources", ()))
    return {"/".join(reference), *label_sources, *earlier}


def referenced_resource(resource: Resource) -> tuple[str, str] | None:
    """Returns the kind and name (or name pattern) that a resource's spec refers to, if any."""
    if resource.kind not in REFERENCE_FIELDS or resource.spec.get("run"):
        return None
    kind, field = reference_field(resource)
    if field == "predict":
        return kind, read_reference(resource.spec[field].removeprefix("Chain/"))[0]
    return kind, str(resource.spec[field])


def reference_field(resource: Resource) -> tuple[str, str]:
    """Returns the kind that a resource refers to and the spec field that holds the reference."""
    if resource.kind == "Rule" and resource.spec.get("when", DRIFT) != DRIFT:
        return "ModelFamily", "given"
    if resource.kind == "Schedule" and resource.spec.get("view"):
        return "FeatureView", "view"
    if resource.kind == "Schedule" and resource.spec.get("source"):
        return "Source", "source"
    if resource.kind == "Schedule" and (model := resource.spec.get("predict")):
        return "Chain" if model.startswith("Chain/") else "ModelFamily", "predict"
    return REFERENCE_FIELDS[resource.kind]


REFERENCE_FIELDS = {
    "Adapter": ("ModelFamily", "family"),
    "Deployment": ("ModelFamily", "family"),
    "ModelFamily": ("FeatureService", "service"),
    "Monitor": ("ModelFamily", "family"),
    "Rule": ("Monitor", "given"),
    "Schedule": ("ModelFamily", "family"),
}
"""Maps each resource kind to its default (referenced kind, spec field) pair."""


def _view_addresses(names: Iterable[str]) -> set[str]:
    """Returns the FeatureView and RequestView address for each name.

    The two kinds share a namespace, so at most one address per name exists.
    """
    return {f"{kind}/{name}" for name in names for kind in ("FeatureView", "RequestView")}
