"""Plans joins of drafts: definitions that arrive with a request and are never applied.

Drafts are serialized data, so no user code runs here, and the catalog is only read.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from tondo.app.access.roles import Identity
from tondo.app.catalog.dependents import direct_dependencies
from tondo.app.catalog.namespaces import VIEW
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.data.features.service.caller_features import check_readable
from tondo.app.data.features.service.draft_sources import DraftSources, with_distinct_source_names
from tondo.app.errors import BadInput, DamagedData, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.operations.permissions import mask_not_found, scope_to_caller
from tondo.app.projects.user_code import check_draft_code, prepare_unapplied_code
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.mistakes.drafts import draft_warnings
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.sources import Source
from tondo.features.definitions.user_code import functions_in
from tondo.features.definitions.views import (
    FeatureService,
    FeatureView,
    RequestView,
    ServiceMember,
    ViewRole,
)
from tondo.features.findings import Finding
from tondo.features.findings.finding import only_new_proofs
from tondo.features.values.naming import short_name

Draft = ServiceMember | FeatureService
_SERVICE_NAME = "join"


@dataclass(frozen=True, slots=True)
class DraftPlan:
    """A join plan, the drafts' sources by name, and warnings about the drafts.

    ``untried`` are the drafts for ``try_drafts``. It is empty if they call no Python function.
    """

    plan: ServicePlan
    sources: dict[str, Source]
    remarks: list[Finding]
    untried: list[Draft]


def plan_drafts(
    platform: Platform,
    caller: Identity,
    library: Library,
    documents: Sequence[Any],
    *,
    is_applied: bool,
) -> DraftPlan:
    """Resolves serialized drafts, feature references and service names to one plan.

    A draft takes the place of the library's view with the same name. ``is_applied`` is false if the
    library came with the request, in which case access to it has already been checked.
    """
    platform = scope_to_caller(platform, caller)
    references = _References(platform, caller, library, is_applied)
    drafts = [_parse_draft(document) for document in documents]
    draft_data = [to_data(draft) for draft in drafts]
    check_draft_code(platform, caller, draft_data)
    prepare_unapplied_code(platform, caller, draft_data)
    named_services = {
        each: references.find_service(each)
        for each in drafts
        if isinstance(each, str) and ":" not in each
    }
    roles = {
        _role(member)
        for each in (*drafts, *named_services.values())
        for member in _members(each)
        if not isinstance(member, str)
    }
    sources = DraftSources(platform, caller, library)

    def resolve_ref(ref: str) -> str:
        name = ref.partition(":")[0]
        # A name with a project prefix is always looked up in the library, even if a role has it.
        return ref if name in roles and name == short_name(name) else references.resolve(ref)

    def bind(draft: Any) -> Any:
        if isinstance(draft, str):
            return named_services.get(draft) or resolve_ref(draft)
        if isinstance(draft, FeatureService):
            return replace(draft, views=[bind_member(member) for member in draft.views])
        return bind_member(draft)

    def bind_member(member: ServiceMember) -> ServiceMember:
        if isinstance(member, str):
            return resolve_ref(member)
        view = from_data(_map_refs(to_data(member), resolve_ref))
        bound_members.append(view if isinstance(view, RequestView) else sources.bind(view))
        return bound_members[-1]

    bound_members: list[FeatureView | ViewRole | RequestView] = []
    parts = [bind(draft) for draft in drafts]
    sources.apply_erasures()
    overrides = {
        references.stored_name(view.name): view
        for view in bound_members
        if not isinstance(view, ViewRole)
    }
    for index, draft in enumerate(drafts):
        if isinstance(draft, str) and draft in named_services:
            parts[index] = _with_views(parts[index], overrides)
    plan = resolve(library.with_views(overrides), _merge(parts))
    views = [each.view if isinstance(each, ViewRole) else each for each in bound_members]
    roles_in_draft = [each for each in bound_members if isinstance(each, ViewRole)]
    services = [FeatureService(_SERVICE_NAME, roles_in_draft)] if roles_in_draft else []
    context = [*(each.view for each in plan.views), *(each.view for each in plan.requests)]
    names = {each.name for each in views} if is_applied else set()
    mistakes = only_new_proofs(
        draft_warnings([*views, *services], context),
        lambda: draft_warnings([d for d in library.definitions() if d.name in names], context),
    )
    remarks = [*mistakes, *sources.remarks]
    return DraftPlan(
        with_distinct_source_names(plan),
        sources.by_name,
        [*dict.fromkeys(remarks)],
        [*views, *services] if functions_in(draft_data) else [],
    )


class _References:
    """Resolves names in a library. What the caller may not read is reported as not found."""

    def __init__(
        self, platform: MetadataStores, caller: Identity, library: Library, is_applied: bool
    ) -> None:
        self._platform, self._caller = platform, caller
        self._library, self._is_applied = library, is_applied
        self._names = platform.names("FeatureService", VIEW)

    def find_service(self, name: str) -> FeatureService:
        with mask_not_found(self._caller, "Features", name):
            service = self._library.service(self._names.features(name, self._platform.project))
            resource = resource_from_definition(service)
            if self._is_applied:
                with self._platform.catalog() as catalog:
                    addresses = {resource.address, *direct_dependencies(resource)}
                    check_readable(catalog, self._caller, addresses)
            return service

    def resolve(self, ref: str) -> str:
        """Returns a ``view:feature`` reference with the view's stored name."""
        address, colon, feature = ref.partition(":")
        with mask_not_found(self._caller, "Features", ref):
            address = self._names.resolve_reference(VIEW, address, self._platform.project)
            name = address.partition("@")[0]
            is_restricted = self._is_applied and not self._names.visibility.is_complete
            if is_restricted and not self._names.is_visible(VIEW, name):
                raise NotFound(f"view {name!r} not found")
        return f"{address}{colon}{feature}"

    def stored_name(self, view: str) -> str:
        """Returns the stored name of the view that a draft with this name stands in for."""
        return self._names.find_stored_name(self._platform.project, VIEW, view) or view


def _parse_draft(document: Any) -> Draft:
    hint = "Send views, roles or services, from a client that is no newer than the server."
    try:
        draft = from_data(document)
    except (DamagedData, AttributeError, ValueError) as error:
        raise BadInput("a definition in the request cannot be read", hint) from error
    if not isinstance(draft, Draft):
        raise BadInput(f"cannot join a value of type {type(draft).__name__}", hint)
    return draft


def _members(draft: Draft) -> Sequence[ServiceMember]:
    return draft.views if isinstance(draft, FeatureService) else (draft,)


def _role(member: FeatureView | ViewRole | RequestView) -> str:
    return member.role if isinstance(member, ViewRole) else short_name(member.name)


def _map_refs(data: Any, function: Callable[[str], str]) -> Any:
    """Applies a function to every ``view:feature`` reference in a serialized definition."""
    if isinstance(data, list):
        return [_map_refs(item, function) for item in data]
    if not isinstance(data, dict):
        return data
    if data.get("is") == "ref" and ":" in data["name"]:
        return {**data, "name": function(data["name"])}
    return {name: _map_refs(value, function) for name, value in data.items()}


def _with_views(service: FeatureService, views: dict[str, Any]) -> FeatureService:
    """Replaces the views in an applied service by the drafts with their names."""

    def substitute(member: ServiceMember) -> Any:
        if isinstance(member, ViewRole):
            view = views.get(member.view.name)
            return replace(member, view=view) if isinstance(view, FeatureView) else member
        return member if isinstance(member, str) else views.get(member.name, member)

    return replace(service, views=[substitute(member) for member in service.views])


def _merge(parts: Sequence[Draft]) -> FeatureService:
    """Combines the parts into one service. Of a service's options, only ``lag`` affects joins."""
    services = [part for part in parts if isinstance(part, FeatureService)]
    if len(services) == len(parts) == 1:
        return services[0]
    if len({service.lag for service in services}) > 1:
        raise BadInput(
            f"services {', '.join(service.name for service in services)} have different lags",
            "Join them one after the other.",
        )
    members = [member for part in parts for member in _members(part)]
    return FeatureService(_SERVICE_NAME, members, lag=services[0].lag if services else 0)
