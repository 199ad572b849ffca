"""An in-memory registry of a project's definitions."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from typing import Any

from tondo.features.definitions.comparison import matches_fingerprint
from tondo.features.definitions.derivations import map_inputs
from tondo.features.definitions.fingerprint import strip_metadata
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.resolution import ServiceMembers, resolve_service
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.sources import Entity, Source
from tondo.features.definitions.views import (
    Definition,
    FeatureService,
    FeatureView,
    RequestView,
    ViewRole,
    joined_views,
    kind_of,
)
from tondo.features.errors import BadInput, DefinitionError, NotFound
from tondo.features.values.checks import check_type
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean

ContextFactory = Callable[[Definition], AbstractContextManager[Any]]
_KIND_LABELS = {
    Entity: ("entity", "entities"),
    Source: ("source", "sources"),
    FeatureView: ("feature view", "feature views"),
    RequestView: ("request view", "request views"),
    FeatureService: ("feature service", "feature services"),
}


class Library:
    """A collection of definitions, indexed by kind and name.

    Adding a definition also adds its dependencies.
    """

    def __init__(self) -> None:
        self._definitions: dict[tuple[type, str], Definition] = {}
        self._previous_views: list[FeatureView] = []

    @classmethod
    def from_definitions(
        cls, definitions: Iterable[Definition], earlier: Iterable[FeatureView] = ()
    ) -> Library:
        """Builds a library and validates it as far as the known schemas allow.

        ``earlier`` lists previous view versions. Raises DefinitionError if a definition is invalid.
        """
        library = cls()
        library.remember(*earlier)
        library.add(*definitions)
        library.check()
        return library

    def add(self, *definitions: Definition) -> None:
        """Adds definitions, ignoring identical duplicates."""
        for definition in definitions:
            kind, name = kind_of(definition), definition.name
            if self._definitions.get((kind, name)) is definition:
                continue
            self.add(*dependencies(definition))
            self._check_view_name_clash(definition)
            existing_definition = self._definitions.setdefault((kind, name), definition)
            if existing_definition is not definition and not _is_equivalent(
                existing_definition, definition
            ):
                raise DefinitionError(
                    f"{_KIND_LABELS[kind][0]} {name!r} has two conflicting definitions",
                    "Rename one of them.",
                )

    def _check_view_name_clash(self, definition: Definition) -> None:
        other_kinds: dict[type, type] = {FeatureView: RequestView, RequestView: FeatureView}
        other_kind = other_kinds.get(kind_of(definition))
        if other_kind is not None and (other_kind, definition.name) in self._definitions:
            raise DefinitionError(
                f"{definition.name!r} is both a feature view and a request view",
                "Rename one of them, so that view:feature is unambiguous.",
            )

    def check(self, within: ContextFactory = nullcontext) -> None:
        """Resolves every service and every standalone request view. Raises DefinitionError.

        Request views may read roles that only their service defines, so they are checked as part
        of it. While a schema is unknown, only names are checked. ``within`` returns the context in
        which a definition is checked, for example to add its location to errors.
        """
        sources_by_table: dict[str, list[Source]] = {}
        for source in self.sources():
            sources_by_table.setdefault(source.table, []).append(source)
        for source in self.sources():
            if source.derived is not None or source.is_hybrid:
                with within(source):
                    _check_table_is_not_shared(source, sources_by_table[source.table])
        checked_roles: set[str] = set()
        for service in self.services():
            with within(service):
                checked_roles |= self._validate_service(f"service {service.name!r}", service)
        for view in self.request_views():
            if view.name not in checked_roles:
                with within(view):
                    self._validate_service(
                        f"request view {view.name!r}", FeatureService(view.name, [view])
                    )

    def _validate_service(self, context: str, service: FeatureService) -> set[str]:
        """Validates a service and returns the role names of its views."""
        try:
            members = ServiceMembers(self, service)
            if not members.sources_without_schema():
                resolve(self, service)
            return set(members.by_role)
        except (BadInput, NotFound) as error:
            raise DefinitionError(f"{context}: {error.what}", error.hint) from None

    def with_schemas(self, schemas: Mapping[str, Mapping[str, DType]]) -> Library:
        """Returns a copy with missing source schemas filled in from ``schemas``.

        Raises DefinitionError if a view is incompatible with its table's schema.
        """
        library = Library()
        library.add(*(with_schema(definition, schemas) for definition in self.definitions()))
        library.remember(*self._previous_views)
        return library

    def with_views(self, views: Mapping[str, FeatureView | RequestView]) -> Library:
        """Returns a copy in which these names refer to other views. Nothing is validated."""
        library = Library()
        library._definitions = {
            (kind, name): definition
            for (kind, name), definition in self._definitions.items()
            if name not in views or kind not in (FeatureView, RequestView)
        } | {(kind_of(view), name): view for name, view in views.items()}
        library.remember(*self._previous_views)
        return library

    def remember(self, *views: FeatureView) -> None:
        """Adds previous view versions, which can then be referenced as ``view@fingerprint``.

        Views from other projects can also be referenced by their ``project/view`` name.
        """
        self._previous_views += views

    def earlier_views(self) -> list[FeatureView]:
        """Returns the distinct previous view versions.

        Versions that can no longer be computed because their source has changed are omitted.
        """
        sources = {source.name: source for source in self.sources()}
        views = (
            _rebind_source(view, sources.get(view.source.name)) for view in self._previous_views
        )
        previous_views = {(view.name, view.fingerprint): view for view in views if view is not None}
        names = {name for name, _ in previous_views}
        current_versions = {
            (view.name, view.fingerprint) for view in self.views() if view.name in names
        }
        return [view for version, view in previous_views.items() if version not in current_versions]

    def mentioning(self, name: str) -> list[Definition]:
        """Returns at least the definitions that contain, or refer to, one with this name."""
        return self.definitions()

    def _find(self, name: str, *kinds: type) -> Definition | None:
        candidates = (self._definitions.get((kind, name)) for kind in kinds)
        return next((each for each in candidates if each is not None), None)

    def _get[Kind: (Entity, Source, FeatureView, RequestView, FeatureService)](
        self, kind: type[Kind], name: str
    ) -> Kind:
        definition = self._find(name, kind)
        if isinstance(definition, kind):
            return definition
        names, (singular, plural) = [each.name for each in self._all(kind)], _KIND_LABELS[kind]
        raise NotFound(f"{singular} {name!r} not found", did_you_mean(name, names, plural))

    def _all[Kind: (Entity, Source, FeatureView, RequestView, FeatureService)](
        self, kind: type[Kind]
    ) -> list[Kind]:
        return [each for each in self._definitions.values() if isinstance(each, kind)]

    def entity(self, name: str) -> Entity:
        """Returns the named entity, or raises NotFound."""
        return self._get(Entity, name)

    def source(self, name: str) -> Source:
        """Returns the named source, or raises NotFound."""
        return self._get(Source, name)

    def view(self, name: str) -> FeatureView:
        """Returns the named feature view, or raises NotFound."""
        return self._get(FeatureView, name)

    def request_view(self, name: str) -> RequestView:
        """Returns the named request view, or raises NotFound."""
        return self._get(RequestView, name)

    def service(self, name: str) -> FeatureService:
        """Returns the named feature service, or raises NotFound."""
        if self._find(name, FeatureService) is None and self._is_view_name(name):
            raise NotFound(
                f"{name!r} is a view, not a feature service",
                f"Use {name}:* to select all its features.",
            )
        return self._get(FeatureService, name)

    def _is_view_name(self, name: str) -> bool:
        return self._find(name, FeatureView, RequestView) is not None

    def any_view(self, name: str) -> FeatureView | RequestView:
        """Returns the named feature view or request view, or raises NotFound."""
        view = self._find(name, FeatureView, RequestView)
        if isinstance(view, (FeatureView, RequestView)):
            return view
        for previous_view in self._previous_views if "/" in name else ():
            if previous_view.name == name:
                return previous_view
        names = [each.name for kind in (self.views(), self.request_views()) for each in kind]
        raise NotFound(f"view {name!r} not found", did_you_mean(name, names, "views"))

    def meaning(self, name: str, fingerprint: str) -> FeatureView | RequestView:
        """Returns the view version with this fingerprint. Raises NotFound.

        Any fingerprint matches while the view's source has no schema.
        """
        versions: list[FeatureView | RequestView] = []
        versions += [view for view in self.earlier_views() if view.name == name]
        if not versions or self._is_view_name(name):
            versions.append(self.any_view(name))
        for version in versions:
            if matches_fingerprint(version, fingerprint):
                return version
        fingerprints = ", ".join(version.fingerprint for version in versions)
        raise NotFound(
            f"view {name}@{fingerprint} not found", f"Known fingerprints of {name}: {fingerprints}."
        )

    def entities(self) -> list[Entity]:
        """All entities."""
        return self._all(Entity)

    def sources(self) -> list[Source]:
        """All sources."""
        return self._all(Source)

    def views(self) -> list[FeatureView]:
        """All feature views."""
        return self._all(FeatureView)

    def views_of(self, source: Source) -> list[FeatureView]:
        """The feature views over a source."""
        views = (each for each in self.mentioning(source.name) if isinstance(each, FeatureView))
        return [view for view in views if view.source.name == source.name]

    def request_views(self) -> list[RequestView]:
        """All request views."""
        return self._all(RequestView)

    def services(self) -> list[FeatureService]:
        """All feature services."""
        return self._all(FeatureService)

    def definitions(self) -> list[Definition]:
        """All definitions, in insertion order."""
        return list(self._definitions.values())


def dependencies(definition: Definition) -> list[Definition]:
    """Returns the definitions that one contains directly."""
    if isinstance(definition, Source):
        return [*definition.inputs.values(), *(join.view for join in joined_views(definition))]
    if isinstance(definition, FeatureView):
        return [definition.entity, definition.source]
    if isinstance(definition, FeatureService):
        members = (m.view if isinstance(m, ViewRole) else m for m in definition.views)
        return [member for member in members if not isinstance(member, str)]
    return []


def _check_table_is_not_shared(source: Source, users: Iterable[Source]) -> None:
    kind = "hybrid" if source.is_hybrid else "derived"
    for other in users:
        if other.name != source.name:
            raise DefinitionError(
                f"{kind} source {source.name!r} shares {source.table} with {other.name!r}",
                f"Give the {kind} source a table of its own.",
            )


def _is_equivalent(a: Definition, b: Definition) -> bool:
    a_data, b_data = to_data(a), to_data(b)
    return bool(a_data == b_data or strip_metadata(a_data) == strip_metadata(b_data))


def with_schema(definition: Any, schemas: Mapping[str, Mapping[str, DType]]) -> Any:
    """Recursively fills in missing source schemas in a definition or service member."""
    if isinstance(definition, Source):
        definition = map_inputs(definition, lambda each: with_schema(each, schemas))
        if definition.joins:
            definition = replace(
                definition, joins=[with_schema(join, schemas) for join in definition.joins]
            )
        needs_schema = definition.schema is None and definition.name in schemas
        return definition.with_schema(schemas[definition.name]) if needs_schema else definition
    if isinstance(definition, FeatureView):
        source = with_schema(definition.source, schemas)
        return definition if source is definition.source else replace(definition, source=source)
    if isinstance(definition, ViewRole):
        return replace(definition, view=with_schema(definition.view, schemas))
    if isinstance(definition, FeatureService):
        return replace(
            definition, views=[with_schema(member, schemas) for member in definition.views]
        )
    return definition


def _rebind_source(view: FeatureView, source: Definition | None) -> FeatureView | None:
    """Rebinds a view to its current source. Returns None if that would change its values.

    The view retains its original joins.
    """
    if not isinstance(source, Source):
        return None
    try:
        if view.source.schema is None and source.schema is not None:
            view = replace(view, source=view.source.with_schema(source.schema))
        if (source := replace(source, joins=view.source.joins)) == view.source:
            return view
        rebound_view = replace(view, source=source)
    except DefinitionError:
        return None
    return rebound_view if rebound_view.fingerprint == view.fingerprint else None


def resolve(library: Library, refs: str | FeatureService) -> ServicePlan:
    """Returns the plan for a service, a service name, or refs such as ``view:feature,view:*``.

    Raises BadInput for an invalid reference, NotFound for an unknown name or fingerprint, and
    DefinitionError for incompatible definitions.
    """
    check_type("resolve()", "library", library, Library)
    return resolve_service(library, to_feature_service(library, refs))


def to_feature_service(library: Library, refs: str | FeatureService) -> FeatureService:
    """Converts a service name or refs such as ``view:feature,view:*`` to a FeatureService."""
    if isinstance(refs, FeatureService):
        return refs
    parts = tuple(part.strip() for part in refs.split(","))
    if any(":" in part for part in parts):
        return FeatureService("refs", parts)
    if len(parts) > 1:
        raise BadInput(
            f"{refs!r} has no feature references",
            "Pass view:feature,view:* or a single service name.",
        )
    return library.service(parts[0])
