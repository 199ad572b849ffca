"""Names belong to projects: finds the stored name behind the one that a project uses.

A name that no other project uses is stored as written. Otherwise it is stored as ``project.name``,
while the project's own files still say ``name``. ``project/name`` is never ambiguous.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from typing import Any

from tondo.app.control.resources import Resource
from tondo.app.control.selecting import is_pattern
from tondo.app.control.specs import DRIFT
from tondo.app.errors import BadInput, NotFound
from tondo.features.definitions import (
    Entity,
    FeatureService,
    FeatureView,
    RequestView,
    Source,
    ViewRole,
)
from tondo.features.language.derivation import read_features, renamed_refs
from tondo.features.naming import did_you_mean, short_name
from tondo.features.serial import to_data

STORED = "*"
"""Stands for a project that names everything as it is stored."""
MODEL, STREAM, TABLE, VIEW = "model", "stream", "table", "view"
"""What has names besides the kinds of resources; a model has that in its URL."""
_VIEWS = {"FeatureView": VIEW, "RequestView": VIEW}
"""Both kinds of view share their names."""
_KINDS = {
    VIEW: tuple(_VIEWS),
    MODEL: ("Chain", "Deployment"),
    TABLE: ("Source",),
    STREAM: ("Source",),
}
_COMMON = ("Project", "Quota", "Run")
"""Kinds whose names are not a project's own."""
_REFERENCES: Mapping[str, Mapping[str, str]] = {
    "Deployment": {"family": "ModelFamily"},
    "Experiment": {"model": MODEL},
    "ModelFamily": {"service": "FeatureService"},
    "Monitor": {"family": "ModelFamily"},
    "Rule": {"given": "Monitor"},
    "Schedule": {"family": "ModelFamily", "view": VIEW},
}
"""The fields of each kind that name something, and what."""


def kinds_of(space: str) -> Sequence[str]:
    """The kinds of resources that have such names."""
    return _KINDS.get(space, (space,))


def full_name(project: str, name: str) -> str:
    """The name of a project's own ``name`` beside that of another one; ``lake.x`` is a table."""
    prefix = _prefix(project)
    head, _, last = name.rpartition(".") if name.startswith("lake.") else ("", "", name)
    is_full = name.startswith(f"{prefix}.") or head.endswith(f".{prefix}")
    return name if is_full else ".".join(filter(None, (head, prefix, last)))


@cache
def _prefix(project: str) -> str:
    """What can be part of the names of tables and columns."""
    return re.sub(r"\W", "_", project)


class Names:
    """The names that projects have."""

    def __init__(self, resources: Iterable[Resource]) -> None:
        self._stored: defaultdict[tuple[str, str], dict[str, str]] = defaultdict(dict)
        for resource in resources:
            project = resource.project
            prefix = rf"(^|\.){_prefix(project)}\."
            for space, name in _names_of(resource):
                self._stored[space, name][project] = name
                # Its project writes it without the prefix.
                short = re.sub(prefix, r"\1", name, count=1)
                self._stored[space, short].setdefault(project, name)

    def own(self, project: str, space: str, name: str) -> str:
        """The stored name of what a project calls ``name``, also if it is new."""
        known = self._stored.get((space, name), {})
        return known.get(project) or (full_name(project, name) if name in known.values() else name)

    def features(self, refs: str, project: str = "") -> str:
        """The same for a service, or for views in ``view:feature,view@fingerprint:*``."""
        if ":" not in refs:
            return self.meant("FeatureService", refs, project)
        parts = (part.strip().partition(":") for part in refs.split(","))
        return ",".join(
            f"{self.meant(VIEW, view, project)}:{feature}" for view, _, feature in parts
        )

    def thing(self, ref: str, project: str = "") -> str:
        """The same for a service, a view, ``view:feature`` or a source, whatever it is."""
        name, colon, feature = ref.partition(":")
        if colon:
            return f"{self.meant(VIEW, name, project)}:{feature}"
        short, spaces = name.partition("/")[2] or name, ("FeatureService", VIEW, "Source")
        space = next((each for each in spaces if (each, short) in self._stored), "")
        return self.meant(space, name, project) if space else ref

    def meant(self, space: str, text: str, project: str = "") -> str:
        """The stored name behind ``name`` or ``project/name``, as seen from a project.

        A view can be one of its meanings: ``view@fingerprint``.
        An unknown name is returned unchanged. Raises BadInput if only other projects use it and
        there are several, and NotFound if the project before the slash does not use it.
        """
        if project == STORED:
            return text
        if space == VIEW and "@" in text:
            view, _, fingerprint = text.partition("@")
            return f"{self.meant(space, view, project)}@{fingerprint}"
        owner, slash, name = text.partition("/")
        known = self._stored.get((space, name if slash else text), {})
        if slash and owner not in known:
            names = [
                short
                for (each, short), projects in self._stored.items()
                if each == space and owner in projects
            ]
            raise NotFound(f"project {owner!r} has no {name!r}", did_you_mean(name, names, "names"))
        if slash or project in known:
            return known[owner if slash else project]
        if len(known) > 1:
            both = " and ".join(f"{home}/{text}" for home in sorted(known))
            raise BadInput(f"{text!r} could be {both}", "Use one of these names.")
        return next(iter(known.values()), text)


def _names_of(resource: Resource) -> Iterator[tuple[str, str]]:
    if resource.kind in _COMMON:
        return
    yield _VIEWS.get(resource.kind, resource.kind), resource.name
    if resource.kind == "Deployment":
        yield MODEL, resource.spec.get("model") or resource.spec["family"]
    if resource.kind == "Chain":
        yield MODEL, resource.spec["model"] or resource.name
    if resource.kind == "Source":
        source = resource.spec["definition"]  # as data, because there may be thousands
        yield from ((TABLE, source["table"]),) if source.get("at") is None else ()
        yield from ((STREAM, source["stream"]),) if source["stream"] else ()


def lent_views(resources: Iterable[Resource]) -> list[FeatureView]:
    """The views as other projects name them: ``project/view``."""
    return [
        replace(view, name=f"{_prefix(resource.project)}/{short_name(view.name)}")
        for resource in resources
        if resource.project and isinstance(view := resource.definition, FeatureView)
    ]


def with_own_names(resources: Sequence[Resource], current: Iterable[Resource]) -> list[Resource]:
    """The resources of projects under names that no other project has.

    A project that was renamed in its folder keeps the names that it had. Raises BadInput for a
    reference that several projects could mean, and NotFound for an unknown ``project/name``.
    """
    stored = list(current)
    places = {each.origin: each.name for each in stored if each.kind == "Project" and each.origin}
    moved = {
        places[each.origin]: each.name
        for each in resources
        if each.kind == "Project" and places.get(each.origin, each.name) != each.name
    }
    names = Names(replace(each, project=moved.get(each.project, each.project)) for each in stored)
    together = {(each.project, *name) for each in resources for name in _names_of(each)}
    return [_Renaming(each.project, names, together).of(each) for each in resources]


@dataclass(frozen=True, slots=True)
class _Renaming:
    """Replaces the names that a project writes by stored ones; ``together`` are those it brings."""

    project: str
    names: Names
    together: Collection[tuple[str, str, str]]

    def of(self, resource: Resource) -> Resource:
        """A resource of the project."""
        if resource.kind in _COMMON:
            return resource
        name = self._own(_VIEWS.get(resource.kind, resource.kind), resource.name)
        definition = resource.definition
        if definition is None:
            return replace(resource, name=name, spec=self._spec(resource))
        renamed = self._definition(definition)
        spec = resource.spec if renamed == definition else {"definition": to_data(renamed)}
        return replace(resource, name=name, spec=spec)

    def _own(self, space: str, name: str) -> str:
        return self.names.own(self.project, space, name)

    def _meant(self, space: str, text: str) -> str:
        if (self.project, space, text) in self.together:
            return self._own(space, text)
        return self.names.meant(space, text, self.project)

    def _spec(self, resource: Resource) -> Mapping[str, Any]:
        spec = dict(resource.spec)
        for field, space in _REFERENCES.get(resource.kind, {}).items():
            if resource.kind == "Rule" and spec.get("when", DRIFT) != DRIFT:
                space = "ModelFamily"
            if spec.get(field) and not is_pattern(spec[field]):
                spec[field] = self._meant(space, spec[field])
        if resource.kind == "Chain":
            spec["model"] = self._own(MODEL, spec["model"] or resource.name)
            spec["parts"] = [
                {**part, "model": self._meant(MODEL, part["model"])} for part in spec["parts"]
            ]
        if resource.kind == "Deployment":
            spec["model"] = self._own(MODEL, spec["model"]) if spec["model"] else ""
            if stand_in := spec["fallback"]["model"]:
                spec["fallback"] = {**spec["fallback"], "model": self._meant(MODEL, stand_in)}
        return spec

    def _definition(self, one: Any) -> Any:
        """A definition with its own name, and those of all that it contains."""
        if isinstance(one, Entity):
            return replace(one, name=self._own("Entity", one.name))
        if isinstance(one, Source):
            return self._source(one)
        if isinstance(one, FeatureView):
            entity, source = self._definition(one.entity), self._definition(one.source)
            return replace(one, name=self._own(VIEW, one.name), entity=entity, source=source)
        if isinstance(one, ViewRole):
            return replace(one, view=self._definition(one.view))
        if isinstance(one, RequestView):
            reads = (read for expr in one.features.values() for read in read_features(expr))
            names = {read: self._feature(read) for read in reads if ":" in read}
            features = {name: renamed_refs(expr, names) for name, expr in one.features.items()}
            return replace(one, name=self._own(VIEW, one.name), features=features)
        if isinstance(one, FeatureService):
            views = [self._definition(member) for member in one.views]
            return replace(one, name=self._own("FeatureService", one.name), views=views)
        return self._feature(one)

    def _source(self, source: Source) -> Source:
        """Its table and stream are its own, too, if another project has a source of that name."""
        if source.joins:
            source = replace(source, joins=[self._definition(one) for one in source.joins])
        name = self._own("Source", source.name)
        if name == source.name:
            return source
        stream = source.stream and self._own(STREAM, source.stream)
        table = source.table if source.at else self._own(TABLE, source.table)
        return replace(source, name=name, table=table, stream=stream)

    def _feature(self, text: str) -> str:
        """``view:feature`` or ``view@fingerprint:feature``."""
        view, colon, feature = text.partition(":")
        name, at, fingerprint = view.partition("@")
        return f"{self._meant(VIEW, name)}{at}{fingerprint}{colon}{feature}"
