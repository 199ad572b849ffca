"""Finds resources that name others which do not exist."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase

from tondo.app.catalog.dependents import NAMED, named_in, naming_field
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.selecting import is_pattern
from tondo.app.catalog.version_facts import metrics_in
from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform
from tondo.app.projects.service.loading.source_lines import location_prefix
from tondo.features.values.naming import did_you_mean
from tondo.training.gallery import Gallery, Search


def unknown_references(platform: Platform, resources: Sequence[Resource]) -> list[str]:
    """A line with the place for each resource that names something which does not exist.

    That is a family, view, monitor or metric. It is no error: a model can be trained or imported
    after its deployment was applied.
    """
    with platform.catalog() as catalog, platform.gallery() as gallery:
        known = {f"ModelFamily/{family}": "" for family in gallery.families()}
        known |= {s.resource.address: s.resource.project for s in catalog.list(*_NAMEABLE)}
        metrics = list(_unknown_metrics(gallery, resources))
    known |= {resource.address: resource.project for resource in resources}
    unknown = [
        (resource, *reference)
        for resource in resources
        if (reference := named_in(resource)) and not _exists(known, resource, *reference)
    ]
    lines = [_unknown(known, *reference) for reference in unknown[:_MOST]] + metrics
    if len(unknown) > _MOST:
        lines.append(f"{len(unknown) - _MOST:,} more resources name others which do not exist")
    return lines


_MOST = 5
"""So many are told with place and hint, which takes time in large projects."""
_NAMEABLE = ("FeatureView", *{kind for kind, _ in NAMED.values()})


def _exists(known: Mapping[str, str], resource: Resource, kind: str, name: str) -> bool:
    address = f"{kind}/{name}"
    if is_pattern(name):
        return any(fnmatchcase(each, address) for each in _near(known, resource))
    return address in known


def _near(known: Mapping[str, str], resource: Resource) -> Iterator[str]:
    """The addresses that a resource can mean by a pattern: those in its project, if it has one."""
    return (each for each, project in known.items() if resource.project in ("", project))


def _unknown(known: Mapping[str, str], resource: Resource, kind: str, name: str) -> str:
    is_near = is_pattern(name) and resource.project
    addresses = _near(known, resource) if is_near else known
    names = [a.removeprefix(f"{kind}/") for a in addresses if a.startswith(f"{kind}/")]
    prefix = location_prefix(resource, "spec", naming_field(resource)[1])
    where = f" in {resource.project}" if is_near else ""
    what = f"{resource.address} names {kind}/{name}, which does not exist{where}"
    return f"{prefix}{what}. {did_you_mean(name, names, 'names')}"


def _unknown_metrics(gallery: Gallery, resources: Sequence[Resource]) -> Iterator[str]:
    """The metrics in conditions of rules that no version has, if there are versions."""
    rules = [each for each in resources if each.kind == "Rule" and each.spec["only_if"]]
    if not rules or not gallery.families():
        return
    for rule in rules:
        for name in sorted(metrics_in(rule.spec["only_if"])):
            if problem := _unknown_metric(gallery, name):
                prefix = location_prefix(rule, "spec", "only_if")
                yield f"{prefix}{rule.address}: {problem}"


def _unknown_metric(gallery: Gallery, name: str) -> str:
    """What is wrong with the name of a metric; empty if a version has it."""
    try:
        versions = gallery.search(Search(sort=name, limit=1))
    except BadInput as error:
        return f"{error.what}. {error.hint}"
    if not versions or versions[0].metric(name) is not None:
        return ""
    metrics = {metric.name for metric in versions[0].metrics}
    return f"{name!r} is not a metric. {did_you_mean(name, metrics, 'metrics')}"
