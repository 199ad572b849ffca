"""Defines the namespaces of stored names and allocates names that are unique across projects."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from itertools import count

from tondo.app.access.roles import Role
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.visibility import Visibility

LAYER, MODEL, STREAM, TABLE, VIEW = "layer", "model", "stream", "table", "view"
"""Namespaces that are not resource kinds. ``MODEL`` contains the model names used in URLs."""
GLOBAL_KINDS = ("LanguageModel", "Project", "Quota", "Run")
"""Resource kinds whose names are global rather than project-scoped."""
_PREDICTION_LOG = "prediction log"
_VIEW_KINDS = ("FeatureView", "RequestView")
_KINDS_BY_NAMESPACE = {
    VIEW: _VIEW_KINDS,
    MODEL: ("Chain", "Deployment"),
    TABLE: ("Source",),
    STREAM: ("Source",),
    LAYER: ("Experiment",),
}
_Claim = tuple[str, str]
"""A (namespace, name) pair."""


def kinds_of(namespace: str) -> Sequence[str]:
    """Returns the resource kinds that define names in a namespace."""
    return _KINDS_BY_NAMESPACE.get(namespace, (namespace,))


def namespace_for_kind(kind: str) -> str:
    """Returns a resource kind's namespace. FeatureView and RequestView share a namespace."""
    return VIEW if kind in _VIEW_KINDS else kind


def defined_names(resource: Resource) -> Iterator[_Claim]:
    """Yields a (namespace, name) pair for each name that a resource defines."""
    if resource.kind in GLOBAL_KINDS:
        return
    yield namespace_for_kind(resource.kind), resource.name
    if resource.kind == "Deployment":
        yield MODEL, resource.spec.get("model") or resource.spec["family"]
    if resource.kind == "Chain":
        yield MODEL, resource.spec["model"] or resource.name
    if resource.kind == "Experiment":
        yield LAYER, resource.spec.get("layer") or resource.name
    if resource.kind == "Source":
        source = resource.spec["definition"]  # not parsed, because there may be thousands
        yield from ((TABLE, source["table"]),) if source.get("at") is None else ()
        yield from ((STREAM, source["stream"]),) if source["stream"] else ()


@cache
def project_prefix(project: str) -> str:
    """Sanitizes a project name for use as a prefix in table and column names."""
    return re.sub(r"\W", "_", project)


def extract_prefix(name: str) -> str:
    """Returns the project prefix (``bob`` in ``bob.buying`` or ``lake.bob.orders``), or ""."""
    if name.startswith("lake."):
        return name.removeprefix("lake.").rpartition(".")[0].rpartition(".")[2]
    prefix, *rest = re.split("[./]", name, maxsplit=1)
    return prefix if rest else ""


def full_name(project: str, name: str) -> str:
    """Adds the project prefix to ``name`` unless it is already present."""
    prefix = project_prefix(project)
    return name if extract_prefix(name) == prefix else _add_prefix(prefix, name)


def strip_project_prefix(project: str, name: str) -> str:
    """Strips the project's prefix from a stored name."""
    return re.sub(rf"(^|\.){project_prefix(project)}(__\d+)?\.", r"\1", name, count=1)


def candidate_names(project: str, name: str) -> Iterator[str]:
    """Yields candidate stored names for ``name`` indefinitely, in order of preference."""
    yield from (name, full_name(project, name))
    # Another project took the prefixed name before this one existed, or has the same prefix.
    yield from (_add_prefix(f"{project_prefix(project)}__{n}", name) for n in count(2))


def _add_prefix(prefix: str, name: str) -> str:
    qualifier, _, base_name = name.rpartition(".") if name.startswith("lake.") else ("", "", name)
    return ".".join(filter(None, (qualifier, prefix, base_name)))


class NameAllocator:
    """Allocates globally unique stored names for new resources.

    A name is unavailable while another project uses it. Names that start with another project's
    prefix, or that were last used by another project, are reserved for that project's developers.
    This is because tables, streams, model versions and clients outlive a deleted resource.
    """

    def __init__(
        self,
        resources: Iterable[Resource],
        former_resources: Iterable[Resource],
        visibility: Visibility,
    ) -> None:
        self._visibility = visibility
        self._projects_by_claim = defaultdict[_Claim, set[str]](set)
        self._projects_by_prefix = defaultdict[str, set[str]](set)
        for resource in resources:
            project = resource.name if resource.kind == "Project" else resource.project
            self._projects_by_prefix[project_prefix(project)].add(project)
            for claim in _resource_claims(resource):
                self._projects_by_claim[claim].add(project)
        self._last_project_by_claim = {
            claim: each.project for each in former_resources for claim in _resource_claims(each)
        }

    def allocate(self, project: str, namespace: str, name: str, kind: str = "") -> str:
        """Returns ``name`` if it is available, otherwise a project-prefixed variant."""
        if not project:
            return name
        names = candidate_names(project, name)
        return next(each for each in names if self._is_free(project, namespace, each, kind))

    def _is_free(self, project: str, namespace: str, name: str, kind: str) -> bool:
        prefix = extract_prefix(name)
        has_foreign_prefix = prefix not in ("", project_prefix(project))
        owning_projects = (
            set(self._projects_by_prefix.get(prefix, ())) if has_foreign_prefix else set[str]()
        )
        for claim in _name_claims(namespace, name, kind):
            if self._projects_by_claim.get(claim, set()) - {project}:
                return False
            owning_projects.add(self._last_project_by_claim.get(claim, project))
        other_projects = owning_projects - {project}
        return all(self._visibility.has_role(Role.DEVELOPER, other) for other in other_projects)


def _resource_claims(resource: Resource) -> Iterator[_Claim]:
    for namespace, name in defined_names(resource):
        yield from _name_claims(namespace, name, resource.kind)


def _name_claims(namespace: str, name: str, kind: str) -> Iterator[_Claim]:
    """Yields the (namespace, name) pairs that ``name`` reserves, including derived names."""
    yield namespace, name
    if namespace == MODEL:
        yield MODEL, name.partition("@")[0]  # replicas serve an arm as model@arm
    if namespace == "Deployment":
        yield "Monitor", f"{name}.served"  # its default monitor
    if namespace == "ModelFamily" or (namespace, kind) == (MODEL, "Chain"):
        # The names a.b, a_b and a_b_v01234567 would share the tables of one log.
        yield _PREDICTION_LOG, re.sub(r"_v[0-9a-f]{8}$", "", re.sub(r"\W", "_", name))
