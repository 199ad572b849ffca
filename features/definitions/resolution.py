"""Resolves a service's feature references and their dependencies into an execution plan."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from typing import Any, Protocol

from tondo.features.definitions.comparison import matches_fingerprint
from tondo.features.definitions.horizon import FORECAST_TIME
from tondo.features.definitions.key_fields import infer_key_fields
from tondo.features.definitions.key_mappings import check_key_type, computed_column, key_expressions
from tondo.features.definitions.plan import (
    ComputedKey,
    OutputFeature,
    RequestPlan,
    ServicePlan,
    ViewPlan,
    lookup_rounds,
)
from tondo.features.definitions.views import (
    FeatureService,
    FeatureView,
    RequestView,
    ServiceMember,
    ViewRole,
    feature_quantities,
)
from tondo.features.errors import BadInput, DefinitionError, NotFound
from tondo.features.language.derivation import (
    error_context,
    feature_references,
    infer_derived_types,
    rename_refs,
    with_dependencies,
)
from tondo.features.language.expressions import Call, Expr, Ref
from tondo.features.language.units.conversion import Units
from tondo.features.language.units.quantities import Quantity
from tondo.features.language.values import validate_value
from tondo.features.values.dtypes import DType
from tondo.features.values.frozen import FrozenMap, structural_key
from tondo.features.values.naming import did_you_mean, short_name

ResolvedMember = ViewRole | RequestView
Features = dict[str, dict[str, None]]
"""Maps each role to an ordered set of feature names."""


class ViewLookup(Protocol):
    """The part of ``Library`` that finds the views which references name. Raises NotFound."""

    def any_view(self, name: str) -> FeatureView | RequestView:
        """Returns the current version of a view."""
        ...

    def meaning(self, name: str, fingerprint: str) -> FeatureView | RequestView:
        """Returns the version with this fingerprint."""
        ...


def resolve_service(library: ViewLookup, service: FeatureService) -> ServicePlan:
    """Builds a service's plan. All of its sources must have a schema."""
    members = ServiceMembers(library, service)
    views = tuple(members.view_plans())
    request_plans = _build_request_plans(members, views)
    _check_columns(service.name, views, request_plans)
    dtypes = _all_dtypes(views, request_plans)
    defaults = _validate_defaults(service, dtypes)
    plan = ServicePlan(
        name=service.name,
        views=views,
        requests=request_plans,
        outputs=tuple(
            OutputFeature(
                column=f"{role}__{name}",
                view=role,
                feature=name,
                dtype=dtypes[f"{role}:{name}"],
                default=defaults.get(f"{role}:{name}"),
            )
            for role, features in members.outputs.items()
            for name in features
        ),
        max_staleness=service.max_staleness,
        on_stale=service.on_stale,
        clock=service.clock,
        delay=service.lag,
        defaults=defaults,
    )
    plan = replace(plan, computed_keys=tuple(_build_computed_keys(members, plan)))
    lookup_rounds(plan)  # rejects cycles
    for view in views:
        if view.request_aggregations and isinstance(role := members.by_role[view.role], ViewRole):
            _check_own_key(role)
    return plan


def _check_own_key(role: ViewRole) -> None:
    """Raises DefinitionError unless a role computes the key that the request's event would have."""
    view = role.view
    for name, expr in key_expressions(role.key).items():
        event_key, lookup_key = view.key.get(name, name), _strip_fingerprints(expr)
        if isinstance(event_key, str) and isinstance(lookup_key, Ref):
            is_own = event_key in view.source.joined and event_key == lookup_key.name.replace(
                ":", "__"
            )
        else:
            is_own = structural_key(event_key) == structural_key(lookup_key)
        if not is_own:
            raise DefinitionError(
                f"role {role.role!r} computes the key {name!r} differently from the events of "
                f"{view.name}, so including_request() could count a request for another entity",
                "Move the including_request() features into a view of their own, and look that "
                "up by a request field or by the same expression as its key=.",
            )


class ServiceMembers:
    """Resolves a service's views by role and tracks its output and required features.

    ``needed`` includes the features that request views read. The constructor checks every name and
    raises BadInput, NotFound or DefinitionError.
    """

    def __init__(self, library: ViewLookup, service: FeatureService) -> None:
        self._library = library
        self._context = f"service {service.name!r}"
        self.by_role: dict[str, ResolvedMember] = {}
        self.outputs: Features = {}
        self.needed: Features = {}
        for member in service.views:
            if not isinstance(member, str):
                self._add_member(*_with_role(member))
        for member in service.views:
            self._add_outputs(member)
        self._follow_references()

    def _add_member(self, role: str, member: ResolvedMember) -> ResolvedMember:
        existing_member = self.by_role.setdefault(role, member)
        if existing_member != member:
            raise DefinitionError(
                f"{self._context}: name {role!r} is used by two different views",
                "Use as_() to assign a different role to one of them.",
            )
        return existing_member

    def _add_outputs(self, member: ServiceMember) -> None:
        if isinstance(member, str):
            role, features = self._parse_ref(member)
        else:
            role, view = _with_role(member)
            features = tuple(_member_features(view))
        self.outputs.setdefault(role, {}).update(dict.fromkeys(features))
        self.needed.setdefault(role, {}).update(dict.fromkeys(features))

    def _parse_ref(self, text: str) -> tuple[str, tuple[str, ...]]:
        name, colon, feature = text.partition(":")
        if not (name and colon and feature):
            raise BadInput(f"{text!r} is not a feature reference", "Use view:feature or view:*.")
        role, member = self._find_member(name)
        if feature == "*":
            return role, tuple(_member_features(member))
        self._check_feature(role, member, feature)
        return role, (feature,)

    def _check_feature(self, role: str, member: ResolvedMember, feature: str) -> None:
        if feature not in _member_features(member):
            hint = did_you_mean(feature, _member_features(member), "features")
            raise NotFound(f"view {role} has no feature {feature!r}", hint)

    def _find_member(self, address: str) -> tuple[str, ResolvedMember]:
        """Looks up the role and view for ``name`` or ``name@fingerprint``."""
        name, _, fingerprint = address.partition("@")
        role = short_name(name)
        member = self.by_role.get(role)
        if member is None or (role != name and not fingerprint):
            library = self._library
            version = library.meaning(name, fingerprint) if fingerprint else library.any_view(name)
            member = self._add_member(*_with_role(version))
        view = member.view if isinstance(member, ViewRole) else member
        if fingerprint and not matches_fingerprint(view, fingerprint):
            self._library.meaning(view.name, fingerprint)
            raise DefinitionError(
                f"{self._context}: {name!r} refers to both {name}@{view.fingerprint} and {address}",
                f"Give the current version another role: {name}.as_('…').",
            )
        return role, member

    def _follow_references(self) -> None:
        """Adds the features that request views and keys read, which need not be outputs."""
        pending_refs = [
            (role, name) for role, features in self.outputs.items() for name in features
        ]
        seen_refs = set(pending_refs)
        while pending_refs:
            for ref in self._dependencies(*pending_refs.pop()):
                if ref not in seen_refs:
                    seen_refs.add(ref)
                    pending_refs.append(ref)

    def _dependencies(self, role: str, feature: str) -> Iterator[tuple[str, str]]:
        member = self.by_role[role]
        if isinstance(member, ViewRole):
            yield from (self._resolve_reference(role, "key", ref) for ref in member.key_references)
            return
        for ref in feature_references(member.features[feature]):
            yield self._resolve_reference(role, feature, ref)

    def _resolve_reference(self, role: str, feature: str, ref: str) -> tuple[str, str]:
        address, colon, name = ref.rpartition(":")
        if not colon:
            return role, ref
        try:
            target_role, member = self._find_member(address)
            self._check_feature(target_role, member, name)
        except NotFound as error:
            raise DefinitionError(f"{role}:{feature}: {error.what}", error.hint) from None
        self.needed.setdefault(target_role, {})[name] = None
        return target_role, name

    def view_plans(self) -> Iterator[ViewPlan]:
        """Yields a plan for each feature view, in declaration order."""
        for role, member in self.by_role.items():
            if isinstance(member, ViewRole) and role in self.needed:
                features = tuple(self.needed[role])
                yield ViewPlan.from_view(role, member.view, member.key_columns, features)

    def request_views(self) -> dict[str, RequestView]:
        """Returns the request views in dependency order. Raises DefinitionError for a cycle."""
        ordered_views: dict[str, RequestView] = {}
        for role, member in self.by_role.items():
            if isinstance(member, RequestView) and role in self.needed:
                self._visit(role, (), ordered_views)
        return ordered_views

    def _visit(
        self, role: str, path: tuple[str, ...], ordered_views: dict[str, RequestView]
    ) -> None:
        member = self.by_role.get(role)
        if role in ordered_views or not isinstance(member, RequestView):
            return
        if role in path:
            raise DefinitionError(
                f"{self._context}: request views depend on each other: {' → '.join((*path, role))}",
                "Move the shared feature into a separate view.",
            )
        for ref in chain(*map(feature_references, member.features.values())):
            if ":" in ref:
                self._visit(_role_from_ref(ref), (*path, role), ordered_views)
        ordered_views[role] = member

    def sources_without_schema(self) -> list[str]:
        """Returns the names of sources whose schema is not known yet."""
        views = [m.view for m in self.by_role.values() if isinstance(m, ViewRole)]
        return sorted({v.source.name for v in views if v.source.is_open})


def _with_role(member: FeatureView | ViewRole | RequestView) -> tuple[str, ResolvedMember]:
    """Pairs a service's view with its role name, by default the unqualified view name."""
    if isinstance(member, ViewRole):
        return member.role, member
    role = short_name(member.name)
    if isinstance(member, FeatureView):
        return role, ViewRole(member, role)
    return role, member if role == member.name else replace(member, name=role)


def _member_features(member: ResolvedMember) -> Mapping[str, Any]:
    return member.view.features if isinstance(member, ViewRole) else member.features


def _build_request_plans(
    members: ServiceMembers, views: Sequence[ViewPlan]
) -> tuple[RequestPlan, ...]:
    schema = {f"@{p.role}:{name}": p.dtypes[name] for p in views for name in p.features}
    plans = []
    request_views = members.request_views()
    quantities = _collect_quantities(views) if request_views else {}
    for role, view in request_views.items():
        features = tuple(members.needed[role])
        plan = _build_request_plan(
            _convert_view_units(view, features, quantities), features, schema
        )
        schema |= {f"@{role}:{name}": dtype for name, dtype in plan.dtypes.items()}
        plans.append(plan)
    return tuple(plans)


def _build_computed_keys(members: ServiceMembers, plan: ServicePlan) -> Iterator[ComputedKey]:
    """Types the roles' key expressions, given a plan that is complete except for them."""
    types = {f"@{ref}": dtype for ref, dtype in _all_dtypes(plan.views, plan.requests).items()}
    types |= {FORECAST_TIME: "time"} | plan.key_columns | plan.request_columns
    for role, member in members.by_role.items():
        if not isinstance(member, ViewRole):
            continue
        entity, views = member.view.entity, [member.view, *(each.view for each in plan.views)]
        for name, declared_expr in key_expressions(member.key).items():
            context, dtype = f"role {role!r}: key {name!r}", entity.types[entity.keys.index(name)]
            expr = _strip_fingerprints(declared_expr)
            types |= infer_key_fields(context, expr, dtype, types, views)
            schema = {input_name: types[input_name] for input_name in expr.names()}
            with error_context(context):
                expr = Units(schema, _plan_quantities(plan)).convert(expr)
            check_key_type(context, expr, schema, dtype)
            yield ComputedKey(role, computed_column(role, name), expr, schema)


def _plan_quantities(plan: ServicePlan) -> dict[str, Quantity]:
    quantities = _collect_quantities(plan.views)
    for request in plan.requests:
        _convert_view_units(request.view, request.features, quantities)
    return quantities


def convert_output_units(
    plan: ServicePlan, expr: Expr, other_columns: Mapping[str, DType] | None = None
) -> Expr:
    """Converts the durations in an expression to the units of the output columns it reads.

    Raises DefinitionError if a unit is unclear.
    """
    if not isinstance(expr, Call):
        return expr
    quantities = _plan_quantities(plan)
    dtypes = {output.column: output.dtype for output in plan.outputs}
    column_quantities = {
        each.column: quantities[each.ref] for each in plan.outputs if each.ref in quantities
    }
    return Units({**(other_columns or {}), **dtypes}, measured=column_quantities).convert(expr)


def _collect_quantities(views: Iterable[ViewPlan]) -> dict[str, Quantity]:
    """Returns each feature's inferred unit information, keyed by ``role:feature``."""
    quantities: dict[str, Quantity] = {}
    for plan in views:
        features = feature_quantities(plan.view)
        quantities |= {f"{plan.role}:{name}": features[name] for name in plan.features}
    return quantities


def _convert_view_units(
    view: RequestView, features: tuple[str, ...], quantities: dict[str, Quantity]
) -> RequestView:
    """Converts a view's durations to the units of the features they are combined with.

    Also adds the view's features to ``quantities``.
    """
    order = view.evaluation_order()
    external_refs = {
        ref for expr in view.features.values() for ref in feature_references(expr) if ":" in ref
    }
    names = {ref: f"{_role_from_ref(ref)}:{ref.rpartition(':')[2]}" for ref in external_refs}
    units = Units(view.request, {r: quantities[n] for r, n in names.items() if n in quantities})
    converted_features = units.convert_all(view.name, view.features, order)
    quantities |= {f"{view.name}:{name}": units.features[name] for name in features}
    if all(converted_features[name] is expr for name, expr in view.features.items()):
        return view
    return replace(view, features=converted_features)


def _build_request_plan(
    view: RequestView, features: tuple[str, ...], external_dtypes: Mapping[str, DType]
) -> RequestPlan:
    order = view.evaluation_order()
    required_features = with_dependencies(features, view.features, order)
    expressions = {
        n: _strip_fingerprints(view.features[n]) for n in order if n in required_features
    }
    external_refs = {name for e in expressions.values() for name in e.names() if ":" in name}
    schema = {
        **view.request,
        **{n: dtype for n, dtype in external_dtypes.items() if n in external_refs},
    }
    dtypes = infer_derived_types(view.name, expressions, tuple(expressions), schema)
    schema |= {f"@{name}": dtype for name, dtype in dtypes.items()}
    return RequestPlan(view, features, tuple(expressions.items()), schema)


def _strip_fingerprints(expr: Expr) -> Expr:
    """Replaces validated ``view@fingerprint:feature`` references with ``role:feature``."""
    external_refs = [ref for ref in feature_references(expr) if ":" in ref]
    names = {ref: f"{_role_from_ref(ref)}:{ref.rpartition(':')[2]}" for ref in external_refs}
    return rename_refs(expr, names) if any(a != b for a, b in names.items()) else expr


def _role_from_ref(ref: str) -> str:
    """Extracts the role name from a ``view@fingerprint:feature`` reference."""
    return short_name(ref.partition(":")[0].partition("@")[0])


def _validate_defaults(service: FeatureService, dtypes: Mapping[str, DType]) -> FrozenMap[Any]:
    context = f"service {service.name!r}: default for"
    for ref in service.defaults:
        if ref not in dtypes:
            raise DefinitionError(
                f"{context} {ref!r}: feature not found", did_you_mean(ref, dtypes, "features")
            )
    try:
        values = {
            r: validate_value(f"{context} {r}", v, dtypes[r]) for r, v in service.defaults.items()
        }
    except BadInput as error:
        raise DefinitionError(error.what, error.hint) from None
    return FrozenMap(values)


def _all_dtypes(views: Iterable[ViewPlan], requests: Iterable[RequestPlan]) -> dict[str, DType]:
    view_dtypes = {f"{p.role}:{name}": dtype for p in views for name, dtype in p.dtypes.items()}
    request_dtypes = {
        f"{p.view.name}:{n}": dtype for p in requests for n, dtype in p.dtypes.items()
    }
    return view_dtypes | request_dtypes


def _check_columns(
    service: str, views: Sequence[ViewPlan], requests: Iterable[RequestPlan]
) -> None:
    """Raises DefinitionError if views require conflicting types for a spine column."""
    keys = (zip(plan.key_columns, plan.view.entity.types, strict=True) for plan in views)
    fields = [plan.view.request.items() for plan in requests]
    fields += [(plan.request_columns | plan.request_ids).items() for plan in views]
    dtypes: dict[str, DType] = {}
    for name, dtype in chain(*keys, *fields):
        if dtypes.setdefault(name, dtype) != dtype:
            raise DefinitionError(
                f"service {service!r} has conflicting types for field {name!r}: "
                f"{dtypes[name]} and {dtype}",
                "Rename the request field, or give the view a role with as_().",
            )
