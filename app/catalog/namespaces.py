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
"""Namespaces besides the kinds of resources. ``MODEL`` has the public names in URLs."""
GLOBAL_KINDS = ("Project", "Quota", "Run")
"""Kinds whose names do not belong to a project."""
_PREDICTION_LOG = "prediction log"
_VIEWS = ("FeatureView", "RequestView")
_KINDS = {
    VIEW: _VIEWS,
    MODEL: ("Chain", "Deployment"),
    TABLE: ("Source",),
    STREAM: ("Source",),
    LAYER: ("Experiment",),
}
_Claim = tuple[str, str]
"""A namespace, and a name in it."""


def kinds_of(space: str) -> Sequence[str]:
    """The kinds of resources that have names in a namespace."""
    return _KINDS.get(space, (space,))


def space_of(kind: str) -> str:
    """The namespace of a kind's own names. Both kinds of view share one."""
    return VIEW if kind in _VIEWS else kind


def names_of(resource: Resource) -> Iterator[_Claim]:
    """Every name that a resource defines, with its namespace."""
    if resource.kind in GLOBAL_KINDS:
        return
    yield space_of(resource.kind), resource.name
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
def prefix_for(project: str) -> str:
    """A project's name in a form that is valid in the names of tables and columns."""
    return re.sub(r"\W", "_", project)


def prefix_of(name: str) -> str:
    """The prefix of a name such as ``bob.buying`` or ``lake.bob.orders``, or "" without one."""
    if name.startswith("lake."):
        return name.removeprefix("lake.").rpartition(".")[0].rpartition(".")[2]
    prefix, *rest = re.split("[./]", name, maxsplit=1)
    return prefix if rest else ""


def full_name(project: str, name: str) -> str:
    """``name`` with the prefix of a project, unless it has that prefix already."""
    prefix = prefix_for(project)
    return name if prefix_of(name) == prefix else _add_prefix(prefix, name)


def without_prefix(project: str, name: str) -> str:
    """Strips the project's prefix from a stored name."""
    return re.sub(rf"(^|\.){prefix_for(project)}(__\d+)?\.", r"\1", name, count=1)


def candidates(project: str, name: str) -> Iterator[str]:
    """Yields an endless sequence of possible stored names for ``name``, best first."""
    yield from (name, full_name(project, name))
    # Another project took the prefixed name before this one existed, or has the same prefix.
    yield from (_add_prefix(f"{prefix_for(project)}__{n}", name) for n in count(2))


def _add_prefix(prefix: str, name: str) -> str:
    head, _, last = name.rpartition(".") if name.startswith("lake.") else ("", "", name)
    return ".".join(filter(None, (head, prefix, last)))


class NameAllocator:
    """Chooses the stored names of new resources.

    A name is taken if another project uses it. Unless the caller is a developer of that project,
    it is also taken if it has that project's prefix, or if that project used it last: its tables,
    streams, model versions and clients outlive a deleted resource.
    """

    def __init__(
        self, resources: Iterable[Resource], former: Iterable[Resource], visibility: Visibility
    ) -> None:
        self._visibility = visibility
        self._holders = defaultdict[_Claim, set[str]](set)
        self._prefixes = defaultdict[str, set[str]](set)
        for resource in resources:
            project = resource.name if resource.kind == "Project" else resource.project
            self._prefixes[prefix_for(project)].add(project)
            for claim in _claims_of(resource):
                self._holders[claim].add(project)
        self._last_holder = {claim: each.project for each in former for claim in _claims_of(each)}

    def allocate(self, project: str, space: str, name: str, kind: str = "") -> str:
        """``name`` if it is free, and otherwise that name with the project's prefix."""
        if not project:
            return name
        names = candidates(project, name)
        return next(each for each in names if self._is_free(project, space, each, kind))

    def _is_free(self, project: str, space: str, name: str, kind: str) -> bool:
        prefix = prefix_of(name)
        is_foreign = prefix not in ("", prefix_for(project))
        protected = set(self._prefixes.get(prefix, ())) if is_foreign else set[str]()
        for claim in _claims(space, name, kind):
            if self._holders.get(claim, set()) - {project}:
                return False
            protected.add(self._last_holder.get(claim, project))
        others = protected - {project}
        return all(self._visibility.has_role(Role.DEVELOPER, other) for other in others)


def _claims_of(resource: Resource) -> Iterator[_Claim]:
    for space, name in names_of(resource):
        yield from _claims(space, name, resource.kind)


def _claims(space: str, name: str, kind: str) -> Iterator[_Claim]:
    """A name, and the names that the platform derives from it."""
    yield space, name
    if space == MODEL:
        yield MODEL, name.partition("@")[0]  # replicas serve an arm as model@arm
    if space == "Deployment":
        yield "Monitor", f"{name}.served"  # its default monitor
    if space == "ModelFamily" or (space, kind) == (MODEL, "Chain"):
        # The names a.b, a_b and a_b_v01234567 would share the tables of one log.
        yield _PREDICTION_LOG, re.sub(r"_v[0-9a-f]{8}$", "", re.sub(r"\W", "_", name))
