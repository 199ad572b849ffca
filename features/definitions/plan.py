"""Execution plans, which list the features that an engine must compute and return."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from graphlib import CycleError, TopologicalSorter
from typing import Any

from tondo.features.definitions.fingerprint import Computed, strip_metadata
from tondo.features.definitions.grid import Grid
from tondo.features.definitions.horizon import FORECAST_TIME, Horizon
from tondo.features.definitions.key_mappings import is_computed_column
from tondo.features.definitions.request_events import own_columns
from tondo.features.definitions.serial import stored_as, to_data
from tondo.features.definitions.views import FeatureView, RequestView
from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.derivation import feature_references, with_dependencies
from tondo.features.language.expressions import Expr
from tondo.features.values.dtypes import DType
from tondo.features.values.frozen import ByValue, FrozenMap


@stored_as("output")
@dataclass(frozen=True, slots=True, eq=False)
class OutputFeature(ByValue):
    """An output column of a plan, named ``view__feature`` or ``role__feature``."""

    column: str
    view: str
    feature: str
    dtype: DType
    default: Any = None

    @property
    def ref(self) -> str:
        """The feature's reference string, in the form ``view:feature``."""
        return f"{self.view}:{self.feature}"


@stored_as(
    "view_plan",
    attributes={"role": "role", "view": "view", "keys": "key_columns", "features": "features"},
)
@dataclass(frozen=True, slots=True, eq=False)
class ViewPlan(ByValue):
    """The execution plan for one feature view in a service.

    Aggregations are computed first, then derived features in dependency order. ``key_columns`` are
    the spine or request columns that contain the entity key. ``features`` lists the features that
    are returned or read by a request view. ``dtypes`` covers all of the view's features.
    """

    role: str
    view: FeatureView
    key_columns: tuple[str, ...]
    features: tuple[str, ...]
    aggregations: dict[str, Aggregation]
    derived: tuple[tuple[str, Expr], ...]
    dtypes: dict[str, DType]

    @classmethod
    def from_view(
        cls, role: str, view: FeatureView, key_columns: tuple[str, ...], features: tuple[str, ...]
    ) -> ViewPlan:
        """Builds the plan for these features of a view, including their dependencies."""
        order = view.evaluation_order()
        required_features = with_dependencies(features, view.derived, order)
        aggregations = {n: a for n, a in view.aggregations.items() if n in required_features}
        derived_features = tuple(
            (name, view.derived[name]) for name in order if name in required_features
        )
        return cls(
            role, view, key_columns, features, aggregations, derived_features, view.all_dtypes()
        )

    @property
    def schema(self) -> dict[str, DType]:
        """The input types for derived expressions, keyed by ``@feature``."""
        return {f"@{name}": dtype for name, dtype in self.dtypes.items()}

    @property
    def request_aggregations(self) -> dict[str, Aggregation]:
        """The aggregations in which the request counts as an event."""
        return {name: each for name, each in self.aggregations.items() if each.includes_request}

    def request_field(self, column: str) -> str:
        """Returns the request or spine column that provides one of the source's columns."""
        event_columns = (self.view.key.get(name, name) for name in self.view.entity.keys)
        pairs = zip(event_columns, self.key_columns, strict=True)
        return {name: field for name, field in pairs if isinstance(name, str)}.get(column, column)

    @property
    def request_columns(self) -> dict[str, DType]:
        """The fields besides the key that a request needs in order to count as an event."""
        source, names = self.view.source, own_columns(*self.request_aggregations.values())
        return self._fields([n for n in names if n not in (source.event_time, source.available_at)])

    @property
    def request_ids(self) -> dict[str, DType]:
        """The optional fields with which a request names its own event."""
        return self._fields(self.view.source.id_columns if self.request_aggregations else ())

    @property
    def matching_columns(self) -> list[str]:
        """The source columns by which an inclusive join finds the event of a row without an id.

        They come from the whole view, so that a value does not depend on what else is selected.
        """
        if not self.request_aggregations:
            return []
        source = self.view.source
        names = own_columns(*(a for a in self.view.aggregations.values() if a.includes_request))
        return [name for name in names if name not in (source.event_time, source.available_at)]

    @property
    def matching_fields(self) -> dict[str, DType]:
        """The spine columns besides the key that provide ``matching_columns``, if present."""
        return self._fields(self.matching_columns)

    def _fields(self, columns: Collection[str]) -> dict[str, DType]:
        names = (name for name in columns if self.request_field(name) not in self.key_columns)
        return {name: self.view.source.columns[name] for name in names}

    @property
    def source_columns(self) -> tuple[str, ...]:
        """The distinct source columns that this plan reads."""
        columns = (*self.view.columns_read(self.aggregations), *self.matching_columns)
        return tuple(dict.fromkeys((*columns, *self.view.source.deciding_columns(columns))))


@stored_as("request_plan", "schema")
@dataclass(frozen=True, slots=True, eq=False)
class RequestPlan(ByValue):
    """The execution plan for a request view, with expressions in dependency order.

    ``schema`` maps each input to its type. Request fields appear as ``x``, the view's own features
    as ``@feature``, and other views' features as ``@view:feature``.
    """

    view: RequestView
    features: tuple[str, ...]
    derived: tuple[tuple[str, Expr], ...]
    schema: dict[str, DType]

    @property
    def dtypes(self) -> dict[str, DType]:
        """The types of the planned features."""
        return {name: self.schema[f"@{name}"] for name, _ in self.derived}


@stored_as("computed_key", "schema")
@dataclass(frozen=True, slots=True, eq=False)
class ComputedKey(ByValue):
    """The expression for one of a role's key columns.

    ``schema`` has the types of its inputs: request fields as ``x``, features as ``@role:feature``.
    """

    role: str
    column: str
    expr: Expr
    schema: dict[str, DType]

    @property
    def fields(self) -> dict[str, DType]:
        """The request or spine columns that the expression reads, with their types."""
        return {name: dtype for name, dtype in self.schema.items() if not name.startswith("@")}


@stored_as(
    "plan",
    "defaults",
    "unread",
    "unread_fields",
    "unread_ids",
    extension=("computed_keys", "keyed_plan"),
)
@dataclass(frozen=True, slots=True, eq=False)
class ServicePlan(Computed):
    """The execution plan for a feature service, used for both serving and offline joins.

    ``requests`` is sorted in dependency order. ``unread`` lists key columns that are required in
    requests but not used by any view in the plan. Likewise, ``computed_keys`` includes the keys
    of views that were pruned, because requests still have their fields, and ``unread_fields``
    and ``unread_ids`` the fields of pruned ``including_request()`` features. A model's plan has a
    ``grid`` if its features are read as of the latest of those times, and a ``horizon`` if it is a
    forecast, whose rows then have ``forecast_time``.

    ``delay`` is the service's ``lag``: an event counts that long after it became available.
    ``lag`` moves the time as of which aggregations are read, but not ``query_time()``. Labels use
    it, and so do the stored plans of earlier releases.
    """

    name: str
    views: tuple[ViewPlan, ...]
    requests: tuple[RequestPlan, ...]
    outputs: tuple[OutputFeature, ...]
    max_staleness: int | None = None
    on_stale: str = "default"
    clock: str = "wall"
    lag: int = 0
    defaults: Mapping[str, Any] = field(default_factory=FrozenMap)
    unread: Mapping[str, DType] = field(default_factory=FrozenMap)
    computed_keys: tuple[ComputedKey, ...] = ()
    unread_fields: Mapping[str, DType] = field(default_factory=FrozenMap)
    unread_ids: Mapping[str, DType] = field(default_factory=FrozenMap)
    grid: Grid | None = None
    delay: int = 0
    horizon: Horizon | None = None

    def hashed_data(self) -> Any:
        """Omits the grid and the horizon, which choose the times but not the values at a time."""
        data = strip_metadata(to_data(self))
        for view_data, plan in zip(data["views"], self.views, strict=True):
            view_data["view"] = plan.view.hashed_data()
        return {name: each for name, each in data.items() if name not in ("grid", "horizon")}

    def keys_of(self, role: str) -> list[ComputedKey]:
        """Returns the parts of a role's key that are computed."""
        return [key for key in self.computed_keys if key.role == role]

    def key_references(self, role: str) -> set[str]:
        """Returns the features that a role's key reads directly, as ``role:feature``."""
        return {ref for key in self.keys_of(role) for ref in feature_references(key.expr)}

    def views_of(self, source: str) -> list[ViewPlan]:
        """Returns the view plans that read from a source."""
        return [view for view in self.views if view.view.source.name == source]

    @property
    def key_columns(self) -> dict[str, DType]:
        """The key columns that a request or spine must have, with their types."""
        columns = {
            column: dtype
            for plan in self.views
            for column, dtype in zip(plan.key_columns, plan.view.entity.types, strict=True)
            if not is_computed_column(column)
        }
        return {**columns, **self.unread}

    @property
    def request_columns(self) -> dict[str, DType]:
        """The request fields that a request or spine must have, with their types."""
        fields = {n: t for plan in self.requests for n, t in plan.view.request.items()}
        if self.horizon:
            fields[FORECAST_TIME] = "time"
        for key in self.computed_keys:
            fields |= {n: t for n, t in key.fields.items() if n not in self.key_columns}
        return fields | {n: t for n, t in self.event_fields.items() if n not in self.key_columns}

    @property
    def required_columns(self) -> tuple[dict[str, DType], dict[str, DType]]:
        """The keys and the fields that callers must send. A forecast chooses its own time."""
        keys, fields = (
            {n: t for n, t in columns.items() if not (self.horizon and n == FORECAST_TIME)}
            for columns in (self.key_columns, self.request_columns)
        )
        return keys, fields

    @property
    def event_fields(self) -> dict[str, DType]:
        """The fields that ``including_request()`` features read."""
        fields = {n: t for view in self.views for n, t in view.request_columns.items()}
        return {**fields, **self.unread_fields}

    @property
    def optional_columns(self) -> dict[str, DType]:
        """The event id columns that a request or spine may have, with their types."""
        ids = {n: t for view in self.views for n, t in view.request_ids.items()}
        required = {*self.key_columns, *self.request_columns}
        return {n: t for n, t in {**ids, **self.unread_ids}.items() if n not in required}


def select_outputs(plan: ServicePlan, columns: Collection[str]) -> ServicePlan:
    """Returns a plan with only the given output columns. Its required inputs are unchanged."""
    outputs = tuple(output for output in plan.outputs if output.column in columns)
    refs, new_refs = set[str](), {output.ref for output in outputs}
    while True:
        refs |= new_refs
        subplan = _select_features(plan, refs)
        new_refs = {ref for view in subplan.views for ref in plan.key_references(view.role)}
        if new_refs <= refs:
            return replace(subplan, outputs=outputs)


def key_inputs_plan(plan: ServicePlan, role: str) -> ServicePlan:
    """Returns the views and request features that a role's key reads, but not their own keys."""
    subplan = _select_features(plan, plan.key_references(role))
    return replace(subplan, requests=tuple(each for each in subplan.requests if each.features))


def lookup_rounds(plan: ServicePlan) -> list[tuple[ViewPlan, ...]]:
    """Groups the views so that each key depends only on the views of earlier groups."""
    if not (plan.computed_keys and plan.views):
        return [plan.views]
    inputs = {
        view.role: [each.role for each in key_inputs_plan(plan, view.role).views]
        for view in plan.views
    }
    sorter, rounds = TopologicalSorter(inputs), []
    try:
        sorter.prepare()
    except CycleError as error:
        raise DefinitionError(
            f"service {plan.name!r}: keys form a cycle: {' → '.join(reversed(error.args[1]))}",
            "Take one of these keys from the request, or from a view outside the cycle.",
        ) from None
    while roles := sorter.get_ready():
        rounds.append(tuple(view for view in plan.views if view.role in roles))
        sorter.done(*roles)
    return rounds


def _select_features(plan: ServicePlan, refs: Collection[str]) -> ServicePlan:
    """Returns a plan without outputs that computes these features, given the views' keys."""
    required_refs = set(refs)
    request_plans: list[RequestPlan] = []
    for request in reversed(plan.requests):  # each may read features of earlier ones
        request_plans.insert(0, _prune_request(request, required_refs))
        required_refs |= {
            dependency
            for _, expr in request_plans[0].derived
            for dependency in feature_references(expr)
        }
    roles = {ref.partition(":")[0] for ref in required_refs}
    views = [_prune_view(view, required_refs) for view in plan.views if view.role in roles]
    dependency = tuple(view for view in views if view.features)
    keys = {name for view in dependency for name in view.key_columns}
    return replace(
        plan,
        views=dependency,
        requests=tuple(request_plans),
        outputs=(),
        unread_fields=FrozenMap(plan.event_fields),
        unread_ids=FrozenMap(plan.optional_columns),
        defaults=FrozenMap({ref: v for ref, v in plan.defaults.items() if ref in required_refs}),
        unread=FrozenMap({n: dtype for n, dtype in plan.key_columns.items() if n not in keys}),
    )


def _prune_view(plan: ViewPlan, required_refs: Collection[str]) -> ViewPlan:
    features = tuple(name for name in plan.features if f"{plan.role}:{name}" in required_refs)
    return ViewPlan.from_view(plan.role, plan.view, plan.key_columns, features)


def _prune_request(plan: RequestPlan, required_refs: Collection[str]) -> RequestPlan:
    features = tuple(name for name in plan.features if f"{plan.view.name}:{name}" in required_refs)
    expressions = dict(plan.derived)
    required_features = with_dependencies(features, expressions, tuple(expressions))
    return replace(
        plan,
        features=features,
        derived=tuple((name, expr) for name, expr in plan.derived if name in required_features),
    )
