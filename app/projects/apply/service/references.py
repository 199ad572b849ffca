"""Finds references to resources that do not exist."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase

from tondo.app.catalog.dependents import REFERENCE_FIELDS, reference_field, referenced_resource
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.selecting import is_glob_pattern
from tondo.app.catalog.version_facts import referenced_metrics
from tondo.app.errors import BadInput
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.projects.apply.service.loading.source_lines import location_prefix
from tondo.features.findings import Finding
from tondo.features.values.naming import did_you_mean
from tondo.training.gallery import Gallery, Search


def unknown_reference_warnings(
    platform: MetadataStores, resources: Sequence[Resource]
) -> list[Finding]:
    """Returns a warning for each reference to a missing family, view, monitor or metric.

    These are not errors: a model can be trained or imported after its deployment is applied.
    """
    with platform.catalog() as catalog, platform.gallery() as registry:
        projects = {f"ModelFamily/{family}": "" for family in registry.families()}
        projects |= {
            s.resource.address: s.resource.project for s in catalog.list(*_REFERENCED_KINDS)
        }
        metric_warnings = list(_metric_warnings(registry, resources))
    projects |= {resource.address: resource.project for resource in resources}
    missing_references = [
        (resource, *reference)
        for resource in resources
        if (reference := referenced_resource(resource))
        and not _reference_exists(projects, resource, *reference)
    ]
    lines = [
        _reference_warning(projects, *reference) for reference in missing_references[:_MAX_WARNINGS]
    ] + metric_warnings
    if len(missing_references) > _MAX_WARNINGS:
        lines.append(
            Finding(
                "unknown-name",
                f"{len(missing_references) - _MAX_WARNINGS:,} more resources have unresolved "
                "references",
            )
        )
    return lines


_MAX_WARNINGS = 5
"""The maximum number of detailed warnings, which are slow to compute in large projects."""
_REFERENCED_KINDS = (
    "Chain",
    "FeatureView",
    "Source",
    *{kind for kind, _ in REFERENCE_FIELDS.values()},
)


def _reference_exists(
    projects: Mapping[str, str], resource: Resource, kind: str, name: str
) -> bool:
    address = f"{kind}/{name}"
    if is_glob_pattern(name):
        return any(fnmatchcase(each, address) for each in _addresses_in_scope(projects, resource))
    return address in projects


def _addresses_in_scope(projects: Mapping[str, str], resource: Resource) -> Iterator[str]:
    """Yields the addresses a resource's pattern can match, limited to its project if any."""
    return (address for address, project in projects.items() if resource.project in ("", project))


def _reference_warning(
    projects: Mapping[str, str], resource: Resource, kind: str, name: str
) -> Finding:
    is_scoped = is_glob_pattern(name) and resource.project
    addresses = _addresses_in_scope(projects, resource) if is_scoped else projects
    names = [a.removeprefix(f"{kind}/") for a in addresses if a.startswith(f"{kind}/")]
    prefix = location_prefix(resource, "spec", reference_field(resource)[1])
    scope = f" in {resource.project}" if is_scoped else ""
    message = f"{resource.address} references {kind}/{name}, which does not exist{scope}"
    return Finding(
        "unknown-name",
        f"{prefix}{message}",
        did_you_mean(name, names, "names"),
        subject=resource.address,
    )


def _metric_warnings(registry: Gallery, resources: Sequence[Resource]) -> Iterator[Finding]:
    """Warns about metrics in rule conditions that no registered model version has."""
    rules = [each for each in resources if each.kind == "Rule" and each.spec["only_if"]]
    if not rules or not registry.families():
        return
    for rule in rules:
        for name in sorted(referenced_metrics(rule.spec["only_if"])):
            if problem := _metric_warning(registry, name):
                prefix = location_prefix(rule, "spec", "only_if")
                yield problem.about(rule.address, f"{prefix}{rule.address}: ")


def _metric_warning(registry: Gallery, name: str) -> Finding | None:
    """Returns a warning if no model version reports a metric, otherwise None."""
    try:
        versions = registry.search(Search(sort=name, limit=1))
    except BadInput as error:
        return Finding("unknown-name", error.what, error.hint)
    if not versions or versions[0].metric(name) is not None:
        return None
    metrics = {metric.name for metric in versions[0].metrics}
    return Finding(
        "unknown-name", f"{name!r} is not a metric", did_you_mean(name, metrics, "metrics")
    )
