"""What a change reaches beyond its own project, and the role that it needs there.

Names are shared by all projects. Without this, a project could read the data of others through
its own definitions, or act on their models.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property

from tondo.app.access.roles import EVERYWHERE, Role
from tondo.app.catalog.chains import homes_of_logs
from tondo.app.catalog.dependents import named_in, needs_of
from tondo.app.catalog.reads import tables_read
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.selecting import is_pattern
from tondo.app.catalog.specs import DeploymentSpec, ExperimentSpec
from tondo.app.catalog.visibility import Visibility
from tondo.app.operations.project_lookup import home_of
from tondo.features.definitions.sources import DEAD_LETTERS, Source
from tondo.serving.prediction_logs.buffer import LOG_PREFIX, family_table, table_name

Need = tuple[Role, str]
"""A role, and the project in which a change needs it."""
_ACTING = frozenset({"Rule", "Schedule"})
_OWNED = frozenset({"Chain", "Deployment", "Experiment", "Project", *_ACTING})
"""Kinds that only owners change, because they act on production by themselves."""


@dataclass(frozen=True)
class Reach:
    """The resources before and after a change, the families that have versions, and the tables.

    ``applied`` are all resources that are or were in the catalog, oldest first. They tell whose
    data is in a table.
    """

    resources: Collection[Resource]
    families: Collection[str] = field(default=())
    tables: Collection[str] = field(default=())
    applied: Collection[Resource] = field(default=())

    def needs(self, resource: Resource) -> Iterator[Need]:
        """The roles that a change of this resource needs, its own project first."""
        is_for_all = resource.kind == "Quota"
        yield role_for(resource.kind), EVERYWHERE if is_for_all else home_of(resource, {})
        yield from self.reading(needs_of(resource))
        for table in tables_read(resource):
            yield from ((Role.VIEWER, home) for home in self._readable_in(table))
            if resource.kind == "Source":  # which can also write to it
                yield from ((Role.DEVELOPER, home) for home in self._readable_in(table))
        if resource.kind in _ACTING:
            yield from self._acted_on(resource)
        elif resource.kind == "Monitor":
            yield from self._watched(resource)
        elif resource.kind == "Deployment":
            yield from self._served(DeploymentSpec.model_validate(resource.spec))
        elif resource.kind == "Chain":
            for part in resource.spec["parts"]:
                yield from ((Role.VIEWER, home) for home in self._models[part["model"]])
        elif resource.kind == "Experiment":
            model = ExperimentSpec.model_validate(resource.spec).model
            yield from ((Role.OWNER, home) for home in self._models[model] or {EVERYWHERE})
            yield from ((Role.OWNER, home) for home in self._in_layer(resource))
        elif resource.kind == "Source":
            yield from ((Role.DEVELOPER, home) for home in self._sharing(resource))

    def reading(self, addresses: Iterable[str]) -> Iterator[Need]:
        """The roles that it takes to read resources; what a project shares needs none."""
        for address in addresses:
            home = self._homes.get(address)
            if home is not None and not self._sharing_rules.is_shared(
                home, address.partition("/")[2]
            ):
                yield Role.VIEWER, home

    def _readable_in(self, table: str) -> set[str]:
        """The projects whose data is in a table.

        A table without an owner counts as all of them. So does a name that the platform may give to
        a table of any project later.
        """
        if table.startswith(LOG_PREFIX):
            names = (table, family_table(table))
            logs = {home for family, home in self._logs.items() if table_name(family) in names}
            return logs or {EVERYWHERE}
        source_table = table.removesuffix(DEAD_LETTERS)
        storage = f"table {source_table}"
        homes = set(self._tables[storage])
        if source_table in self.tables:
            homes.add(self._last_owner.get(storage, EVERYWHERE))
        return homes or {EVERYWHERE}

    def _acted_on(self, resource: Resource) -> Iterator[Need]:
        """A pattern stays within the project. A name that nobody has yet may become another's."""
        named = named_in(resource)
        if named is not None and not is_pattern(named[1]):
            yield Role.OWNER, self._homes.get("/".join(named), EVERYWHERE)

    def _watched(self, resource: Resource) -> Iterator[Need]:
        """Whoever watches a model of others could retrain it by a rule of their own."""
        family = self._homes.get(f"ModelFamily/{resource.spec['family']}", resource.project)
        if family != resource.project:
            yield Role.OWNER, family

    def _served(self, spec: DeploymentSpec) -> Iterator[Need]:
        yield from ((Role.OWNER, home) for home in self._models[spec.served_as])
        yield from ((Role.VIEWER, home) for home in self._models[spec.fallback.model])
        if spec.family in self.families and f"ModelFamily/{spec.family}" not in self._homes:
            yield Role.VIEWER, EVERYWHERE

    def _sharing(self, resource: Resource) -> set[str]:
        """The projects of sources on the same table or stream."""
        return {home for place in _places(resource) for home in self._tables[place]}

    def _in_layer(self, experiment: Resource) -> set[str]:
        """The projects with experiments in the same layer, which compete for its traffic."""
        return self._layers[experiment.spec.get("layer") or experiment.name]

    @cached_property
    def _layers(self) -> defaultdict[str, set[str]]:
        projects = defaultdict[str, set[str]](set)
        for each in self.resources:
            if each.kind == "Experiment":
                projects[each.spec.get("layer") or each.name].add(each.project)
        return projects

    @cached_property
    def _homes(self) -> dict[str, str]:
        return {each.address: home_of(each, {}) for each in self.resources}

    @cached_property
    def _sharing_rules(self) -> Visibility:
        return Visibility(None, self.resources)

    @cached_property
    def _last_owner(self) -> dict[str, str]:
        """The project of the latest source on each table and stream."""
        sources = (each for each in self.applied if each.kind == "Source")
        return {place: each.project for each in sources for place in _places(each)}

    @cached_property
    def _logs(self) -> dict[str, str]:
        """The project of each model whose predictions are in a table."""
        return {**dict.fromkeys(self.families, EVERYWHERE), **homes_of_logs(self.resources)}

    @cached_property
    def _models(self) -> defaultdict[str, set[str]]:
        """The projects that serve a model under a public name."""
        projects = defaultdict[str, set[str]](set)
        for each in self.resources:
            if each.kind == "Deployment":
                projects[DeploymentSpec.model_validate(each.spec).served_as].add(each.project)
        return projects

    @cached_property
    def _tables(self) -> defaultdict[str, set[str]]:
        projects = defaultdict[str, set[str]](set)
        for each in self.resources:
            for place in _places(each) if each.kind == "Source" else ():
                projects[place].add(each.project)
        return projects


def role_for(kind: str) -> Role:
    """The role that a change of a resource needs in its own project."""
    if kind in ("Quota", "Run"):  # a run has the hours that a quota counts, and a gate's decision
        return Role.OPERATOR
    return Role.OWNER if kind in _OWNED else Role.DEVELOPER


def _places(source: Resource) -> Iterator[str]:
    definition = source.definition
    if isinstance(definition, Source):
        yield f"table {definition.table}"
        if definition.stream is not None:
            yield f"stream {definition.stream}"
