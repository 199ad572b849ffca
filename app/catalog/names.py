"""Resolves project-scoped names to the globally unique names stored in the catalog.

A name that no other project uses is stored as written. Otherwise it is stored as ``project.name``,
while the project's own files still use ``name``. ``project/name`` is never ambiguous.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.namespaces import (
    GLOBAL_KINDS,
    LAYER,
    MODEL,
    STREAM,
    TABLE,
    VIEW,
    NameAllocator,
    defined_names,
    extract_prefix,
    namespace_for_kind,
    project_prefix,
    strip_project_prefix,
)
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.selecting import is_glob_pattern
from tondo.app.catalog.specs import DRIFT
from tondo.app.catalog.visibility import Visibility
from tondo.app.errors import BadInput, DefinitionError, NotFound
from tondo.features.definitions.derivations import map_inputs
from tondo.features.definitions.key_mappings import key_expressions
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.sources import Entity, Source
from tondo.features.definitions.views import (
    FeatureService,
    FeatureView,
    RequestView,
    ServiceMember,
    ViewRole,
    with_alias,
)
from tondo.features.language.derivation import feature_references, rename_refs
from tondo.features.values.naming import did_you_mean, short_name

STORED = "*"
"""A placeholder project that turns off name resolution: names are used as stored."""
_REFERENCE_FIELDS: Mapping[str, Mapping[str, str]] = {
    "Adapter": {"family": "ModelFamily"},
    "Deployment": {"family": "ModelFamily"},
    "Experiment": {"model": MODEL},
    "ModelFamily": {"service": "FeatureService"},
    "Monitor": {"family": "ModelFamily"},
    "Rule": {"given": "Monitor"},
    "Schedule": {"family": "ModelFamily", "view": VIEW, "source": "Source"},
}
"""Maps each kind to its reference fields and the namespace that each field refers to."""


class Names:
    """Resolves project-scoped names among the resources visible to ``caller``.

    ``former`` lists deleted and replaced resources, oldest first; see ``NameAllocator``.
    """

    def __init__(
        self,
        resources: Iterable[Resource],
        caller: Identity | None = None,
        former_resources: Iterable[Resource] = (),
    ) -> None:
        self._resources, self._former_resources = tuple(resources), former_resources
        self.visibility = Visibility(caller, self._resources)
        self._stored_names: defaultdict[tuple[str, str], dict[str, str]] = defaultdict(dict)
        for resource in filter(self.visibility.is_visible, self._resources):
            project = resource.project
            for namespace, name in defined_names(resource):
                self._stored_names[namespace, name][project] = name
                self._stored_names[namespace, strip_project_prefix(project, name)].setdefault(
                    project, name
                )

    @cached_property
    def _allocator(self) -> NameAllocator:
        return NameAllocator(self._resources, self._former_resources, self.visibility)

    def get_or_allocate(self, project: str, namespace: str, name: str) -> str:
        """Returns the stored name for a project's ``name``, allocating it if it is new."""
        stored_name = self.find_stored_name(project, namespace, name)
        return stored_name or self._allocator.allocate(project, namespace, name)

    def resolve_chain_name(self, project: str, name: str) -> str:
        """Returns a chain's stored model name, which is also used for its prediction log."""
        stored_name = self.find_stored_name(project, MODEL, name)
        chains = (each for each in self._resources if each.kind == "Chain")
        if stored_name is not None and any(
            (MODEL, stored_name) in defined_names(each) for each in chains
        ):
            return stored_name
        return self._allocator.allocate(project, MODEL, stored_name or name, "Chain")

    def find_stored_name(self, project: str, namespace: str, name: str) -> str | None:
        """Returns the stored name for a project's ``name``, or None if it does not exist."""
        return self._stored_names.get((namespace, name), {}).get(project)

    def is_visible(self, namespace: str, name: str) -> bool:
        """Whether a stored name exists and the caller can see it."""
        return name in self._stored_names.get((namespace, name), {}).values()

    def features(self, refs: str, project: str = "") -> str:
        """Resolves a feature selection to stored names.

        ``refs`` is a feature service name or a list such as ``view:feature,view@fingerprint:*``.
        """
        if ":" not in refs:
            return self.resolve_reference("FeatureService", refs, project)
        parts = (part.strip().partition(":") for part in refs.split(","))
        return ",".join(
            f"{self.resolve_reference(VIEW, view, project)}:{feature}" for view, _, feature in parts
        )

    def thing(self, ref: str, project: str = "") -> str:
        """Resolves a reference to a feature service, view, ``view:feature`` or source."""
        name, colon, feature = ref.partition(":")
        if colon:
            return f"{self.resolve_reference(VIEW, name, project)}:{feature}"
        local_name, namespaces = name.partition("/")[2] or name, ("FeatureService", VIEW, "Source")
        namespace = next(
            (each for each in namespaces if (each, local_name) in self._stored_names), ""
        )
        return self.resolve_reference(namespace, name, project) if namespace else ref

    def resolve_reference(self, target_namespace: str, ref: str, project: str = "") -> str:
        """Resolves ``name`` or ``project/name`` to its stored name, relative to ``project``.

        Views may be pinned as ``view@fingerprint``. An unknown unqualified name is returned
        unchanged. Raises BadInput if the name is ambiguous and NotFound if ``project/name`` does
        not exist.
        """
        if project == STORED:
            return ref
        if target_namespace == VIEW and "@" in ref:
            view, _, fingerprint = ref.partition("@")
            return f"{self.resolve_reference(target_namespace, view, project)}@{fingerprint}"
        owner, slash, name = ref.partition("/")
        names_by_project = self._stored_names.get((target_namespace, name if slash else ref), {})
        if slash and owner not in names_by_project:
            if not self.visibility.has_role(Role.VIEWER, owner):
                hint = "Check the name and make sure that you have access to the project."
                raise NotFound(f'"{ref}" not found', hint)
            names = [
                local_name
                for (namespace, local_name), projects in self._stored_names.items()
                if namespace == target_namespace and owner in projects
            ]
            raise NotFound(
                f"{name!r} not found in project {owner!r}", did_you_mean(name, names, "names")
            )
        if slash or project in names_by_project:
            return names_by_project[owner if slash else project]
        if len(names_by_project) > 1:
            options = " and ".join(
                f"{candidate_project}/{ref}" for candidate_project in sorted(names_by_project)
            )
            raise BadInput(
                f"name {ref!r} is ambiguous: it matches {options}",
                "Use the project-qualified name.",
            )
        return next(iter(names_by_project.values()), ref)


def project_qualified_views(resources: Iterable[Resource]) -> list[FeatureView]:
    """Returns the feature views under their cross-project names, ``project/view``."""
    return [
        with_alias(view, f"{project_prefix(resource.project)}/{short_name(view.name)}")
        for resource in resources
        if resource.project and isinstance(view := resource.definition, FeatureView)
    ]


def assign_stored_names(
    resources: Sequence[Resource],
    current_resources: Iterable[Resource],
    caller: Identity | None = None,
    former_resources: Iterable[Resource] = (),
) -> list[Resource]:
    """Rewrites the resources' project-scoped names to globally unique stored names.

    Renaming a project in place preserves its stored names. Raises BadInput for an ambiguous
    reference, and NotFound for an unknown ``project/name`` or a resource that the caller cannot
    access.
    """
    stored_resources = list(current_resources)
    project_by_origin = {
        resource.origin: resource.name
        for resource in stored_resources
        if resource.kind == "Project" and resource.origin
    }
    renamed_projects = {
        project_by_origin[resource.origin]: resource.name
        for resource in resources
        if resource.kind == "Project"
        and project_by_origin.get(resource.origin, resource.name) != resource.name
    }
    existing_resources = (
        replace(resource, project=renamed_projects.get(resource.project, resource.project))
        for resource in stored_resources
    )
    names = Names(existing_resources, caller, former_resources)
    applied_names = {
        (resource.project, *name) for resource in resources for name in defined_names(resource)
    }
    allowed_refs: set[tuple[str, str]] = set()
    if not names.visibility.is_complete:
        allowed_refs = {
            (resource.project, name)
            for resource in stored_resources
            for name in _referenced_names(resource)
        }
        allowed_refs |= {
            (resource.project, role) for resource in resources for role in _view_roles(resource)
        }
    tables: dict[tuple[str, str], str] = {}
    renamed_by_index = {}
    # Sources come first, because experiments reference source tables.
    for index, resource in sorted(enumerate(resources), key=lambda pair: pair[1].kind != "Source"):
        renamed_by_index[index] = _ResourceRenamer(
            resource, names, applied_names, allowed_refs, tables
        ).rename()
        if resource.kind == "Source":
            declared_table, stored_table = (
                source.spec["definition"]["table"] for source in (resource, renamed_by_index[index])
            )
            tables[resource.project, declared_table] = stored_table
    return [renamed_by_index[index] for index in range(len(resources))]


def _referenced_names(resource: Resource) -> Iterator[str]:
    """Yields the names referenced by a resource's spec."""
    yield from (resource.spec.get(field, "") for field in _REFERENCE_FIELDS.get(resource.kind, ()))
    yield from (_split_version(each)[0] for each in resource.spec.get("upstream", ()))
    yield _split_version(resource.spec.get("predict", "").removeprefix("Chain/"))[0]
    yield from resource.spec.get("after", ())
    yield from resource.spec.get("label_sources", ())
    yield from _view_roles(resource)


def _view_roles(resource: Resource) -> Iterator[str]:
    """Yields the role names (view aliases) that a feature service defines."""
    service = resource.definition if resource.kind == "FeatureService" else None
    if isinstance(service, FeatureService):
        yield from (member.role for member in service.views if isinstance(member, ViewRole))


def _rename_key_refs(member: ServiceMember, names: Mapping[str, str]) -> ServiceMember:
    if not isinstance(member, ViewRole):
        return member
    keys = {name: rename_refs(expr, names) for name, expr in key_expressions(member.key).items()}
    return replace(member, key={**member.key, **keys})


def _with_parts(definition: Any, **parts: Any) -> Any:
    """Like ``replace``, but keeps an unchanged definition, since a new one is checked again."""
    is_same = all(getattr(definition, name) == part for name, part in parts.items())
    return definition if is_same else replace(definition, **parts)


def _split_version(reference: str) -> tuple[str, str]:
    """Splits a model reference into the family and its ``@alias`` or ``:version`` suffix."""
    family = reference.partition("@")[0].partition(":")[0]
    return family, reference.removeprefix(family)


@dataclass(frozen=True, slots=True)
class _ResourceRenamer:
    """Replaces the project-scoped names in a resource with stored names.

    Attributes:
        together: The (project, namespace, name) of each resource in the same apply.
        accepted: References that are allowed to remain unresolved.
        tables: Maps (project, table) to the stored table name for the sources being applied.
    """

    resource: Resource
    names: Names
    together: Collection[tuple[str, str, str]]
    accepted: Collection[tuple[str, str]]
    tables: Mapping[tuple[str, str], str]

    @property
    def project(self) -> str:
        """The project that owns the resource."""
        return self.resource.project

    def rename(self) -> Resource:
        """Returns a copy of the resource with all names replaced by stored names."""
        resource = self.resource
        if resource.kind in GLOBAL_KINDS:
            return resource
        name = self._stored_name(namespace_for_kind(resource.kind), resource.name)
        definition = resource.definition
        if definition is None:
            return replace(resource, name=name, spec=self._rename_spec(name))
        renamed_definition = self._rename_nested(definition)
        spec = (
            resource.spec
            if renamed_definition == definition
            else {"definition": to_data(renamed_definition)}
        )
        return replace(resource, name=name, spec=spec)

    def _stored_name(self, namespace: str, name: str) -> str:
        return self.names.get_or_allocate(self.project, namespace, name)

    def _resolve_shared_name(self, namespace: str, name: str) -> str:
        """Resolves a table, stream or layer name, which may belong to another visible project."""
        if stored_name := self.names.find_stored_name(self.project, namespace, name):
            return stored_name
        return (
            name if self.names.is_visible(namespace, name) else self._stored_name(namespace, name)
        )

    def _resolve(self, namespace: str, ref: str) -> str:
        """Resolves a reference to its stored name.

        For callers with limited access, hidden and nonexistent names raise the same error.
        Nonexistent names are rejected because another project could claim them later.
        """
        if (self.project, namespace, ref) in self.together:
            return self._stored_name(namespace, ref)
        stored_name = self.names.resolve_reference(namespace, ref, self.project)
        if self.names.visibility.is_complete or self.names.is_visible(namespace, stored_name):
            return stored_name
        if (self.project, ref) in self.accepted:
            return stored_name
        if extract_prefix(ref) == project_prefix(self.project):
            return self._stored_name(namespace, ref)
        raise self._not_found_error(namespace, ref)

    def _not_found_error(self, namespace: str, name: str) -> NotFound:
        return NotFound(
            f'{self.resource.address} refers to {namespace} "{name}", which was not found',
            "Check the name and your access to its project, or apply both resources together.",
        )

    def _rename_spec(self, stored_name: str) -> Mapping[str, Any]:
        resource, spec = self.resource, dict(self.resource.spec)
        for field, namespace in _REFERENCE_FIELDS.get(resource.kind, {}).items():
            if resource.kind == "Rule" and spec.get("when", DRIFT) != DRIFT:
                namespace = "ModelFamily"
            if spec.get(field) and not is_glob_pattern(spec[field]):
                spec[field] = self._resolve(namespace, spec[field])
        if resource.kind == "Chain":
            spec["model"] = self.names.resolve_chain_name(
                self.project, spec["model"] or resource.name
            )
            spec["parts"] = [
                {**part, "model": self._resolve(MODEL, part["model"])} for part in spec["parts"]
            ]
        if resource.kind == "Deployment":
            spec["model"] = self._served_model_name(spec["model"], spec["family"])
            if fallback := spec["fallback"]["model"]:
                spec["fallback"] = {**spec["fallback"], "model": self._resolve(MODEL, fallback)}
        if resource.kind == "Experiment":
            spec |= self._rename_experiment(spec, stored_name)
        if resource.kind == "Schedule":
            spec |= self._rename_schedule(spec)
        if sources := spec.get("label_sources"):
            spec["label_sources"] = {self._resolve("Source", n): sources[n] for n in sources}
        if spec.get("upstream"):
            references = map(_split_version, spec["upstream"])
            spec["upstream"] = [
                self._resolve("ModelFamily", f) + suffix for f, suffix in references
            ]
        return spec

    def _rename_schedule(self, spec: Mapping[str, Any]) -> dict[str, Any]:
        fields: dict[str, Any] = {
            n: self._table_name(spec[n]) for n in ("spine", "out") if n in spec
        }
        if "after" in spec:
            fields["after"] = [self._resolve("Schedule", name) for name in spec["after"]]
        if (model := spec.get("predict", "")).startswith("Chain/"):
            fields["predict"] = f"Chain/{self._resolve('Chain', model.removeprefix('Chain/'))}"
        elif model:
            family, suffix = _split_version(model)
            fields["predict"] = self._resolve("ModelFamily", family) + suffix
        return fields

    def _table_name(self, table: str) -> str:
        """Returns the stored name of a table of the project's sources, or else the name itself."""
        stored_table = self.tables.get((self.project, table))
        return stored_table or self.names.find_stored_name(self.project, TABLE, table) or table

    def _served_model_name(self, model: str, family: str) -> str:
        """Returns a deployment's ``model`` field, or "" if it can default to the family name."""
        stored_name = self._stored_name(MODEL, model or family)
        return stored_name if model or stored_name != family else ""

    def _rename_experiment(self, spec: Mapping[str, Any], stored_name: str) -> dict[str, Any]:
        """Returns an experiment's ``layer`` and ``metrics`` fields with names resolved."""
        fields: dict[str, Any] = {}
        layer = spec.get("layer") or stored_name
        if (stored_layer := self._resolve_shared_name(LAYER, layer)) != layer:
            fields["layer"] = stored_layer
        if "metrics" in spec:
            fields["metrics"] = [self._rename_metric(metric) for metric in spec["metrics"]]
        return fields

    def _rename_metric(self, metric: Mapping[str, Any]) -> Mapping[str, Any]:
        table = metric.get("table", "")
        return {**metric, "table": self._table_name(table)} if table else metric

    def _rename_nested(self, definition: Any) -> Any:
        """Returns a definition with stored names, including in nested definitions."""
        if isinstance(definition, Entity):
            return _with_parts(definition, name=self._definition_name("Entity", definition.name))
        if isinstance(definition, Source):
            return self._rename_source(definition)
        if isinstance(definition, FeatureView):
            entity, source = (
                self._rename_nested(definition.entity),
                self._rename_nested(definition.source),
            )
            return _with_parts(
                definition,
                name=self._definition_name(VIEW, definition.name),
                entity=entity,
                source=source,
            )
        if isinstance(definition, ViewRole):
            return _with_parts(definition, view=self._rename_nested(definition.view))
        if isinstance(definition, RequestView):
            feature_refs = (
                feature_ref
                for expr in definition.features.values()
                for feature_ref in feature_references(expr)
            )
            names = {
                feature_ref: self._resolve_feature(feature_ref)
                for feature_ref in feature_refs
                if ":" in feature_ref
            }
            features = {
                name: rename_refs(expr, names) for name, expr in definition.features.items()
            }
            return replace(
                definition, name=self._definition_name(VIEW, definition.name), features=features
            )
        if isinstance(definition, FeatureService):
            names = {ref: self._resolve_feature(ref) for ref in definition.key_references}
            views = tuple(
                _rename_key_refs(self._rename_nested(each), names) for each in definition.views
            )
            return _with_parts(
                definition,
                name=self._definition_name("FeatureService", definition.name),
                views=views,
            )
        return self._resolve_feature(definition)

    def _definition_name(self, namespace: str, name: str) -> str:
        """Returns the stored name of a top-level or nested definition."""
        stored_name = self._stored_name(namespace, name)
        if self.names.find_stored_name(self.project, namespace, name):
            return stored_name
        has_limited_visibility = not self.names.visibility.is_complete
        if has_limited_visibility and (self.project, namespace, name) not in self.together:
            # A nested definition with no resource could collide with names applied later.
            raise self._not_found_error(namespace, name)
        if (extract_prefix(name) and stored_name != name) or (
            has_limited_visibility and "/" in name
        ):
            raise DefinitionError(
                f'the name "{name}" is not available in project {self.project}',
                f'Remove the prefix: "{short_name(name)}".',
            )
        return stored_name

    def _rename_source(self, source: Source) -> Source:
        """Renames a source. On a name collision, also allocates a separate table and stream."""
        if source.joins:
            source = replace(source, joins=[self._rename_nested(join) for join in source.joins])
        source = map_inputs(source, self._rename_source)
        name = self._definition_name("Source", source.name)
        may_share = name == source.name and source.derived is None
        rename = self._resolve_shared_name if may_share else self._stored_name
        stream = source.stream and rename(STREAM, source.stream)
        table = rename(TABLE, source.table) if source.has_lake_table else source.table
        if (name, table, stream) == (source.name, source.table, source.stream):
            return source
        return replace(source, name=name, table=table, stream=stream)

    def _resolve_feature(self, ref: str) -> str:
        """Resolves the view in ``view:feature`` or ``view@fingerprint:feature``."""
        view, colon, feature = ref.partition(":")
        name, at_sign, fingerprint = view.partition("@")
        return f"{self._resolve(VIEW, name)}{at_sign}{fingerprint}{colon}{feature}"
