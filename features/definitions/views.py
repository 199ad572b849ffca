"""Immutable definitions of feature views, request views and feature services.

Definitions compute nothing when created. Invalid arguments raise DefinitionError with a hint.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from copy import copy
from dataclasses import KW_ONLY, dataclass, field, replace
from itertools import chain
from typing import Any, get_args

from tondo.features.definitions.creations import record_creation
from tondo.features.definitions.facts import check_fact_view
from tondo.features.definitions.fingerprint import Computed, source_options, strip_metadata
from tondo.features.definitions.hints import SuggestsAttributes, reject_frame
from tondo.features.definitions.horizon import FORECAST_TIME
from tondo.features.definitions.join_checks import check_join, check_join_keys, joined_column
from tondo.features.definitions.key_mappings import (
    KeyMapping,
    check_key_type,
    is_computed_column,
    key_column_names,
    key_expressions,
    validate_event_key,
    validate_lookup_key,
)
from tondo.features.definitions.previous_columns import PreviousColumns, check_previous
from tondo.features.definitions.request_events import check_request_event
from tondo.features.definitions.serial import stored_as, to_data
from tondo.features.definitions.sources import Entity, Joinable, Source, SourceJoin
from tondo.features.definitions.window_checks import check_window
from tondo.features.durations import as_duration, duration, to_plain_number
from tondo.features.errors import DefinitionError
from tondo.features.language.aggregation_types import (
    check_aggregation_inputs,
    check_infallible,
    check_reversible,
    output_dtype,
)
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.composition import aggregation_hint, aggregations_in, flatten
from tondo.features.language.derivation import (
    check_expr_size,
    error_context,
    evaluation_order,
    feature_references,
    infer_derived_types,
    with_dependencies,
)
from tondo.features.language.event_sequences import expand_sequences
from tondo.features.language.expressions import Expr, reject_incomplete_when, to_expr, walk
from tondo.features.language.internal_names import public_name
from tondo.features.language.previous import reject_previous, uses_previous, without_previous
from tondo.features.language.python_calls import RecordCall
from tondo.features.language.units.conversion import Units
from tondo.features.language.units.quantities import Quantity, has_microsecond_suffix
from tondo.features.values.checks import (
    as_name_tuple,
    check_choice,
    check_strings,
    check_type,
    set_fields,
    validate_duration,
)
from tondo.features.values.dtypes import DType, dtype_of
from tondo.features.values.frozen import ByValue, FrozenMap
from tondo.features.values.naming import (
    did_you_mean,
    short_name,
    validate_column_name,
    validate_name,
)
from tondo.features.values.windows import default_hop

Feature = Aggregation | Expr


@stored_as("view", "features", "key", extension=("key", "keyed_view"))
@dataclass(frozen=True, slots=True, eq=False)
class FeatureView(Computed, Joinable, SuggestsAttributes):
    """A group of features for one entity, computed from one source.

    ``tondo.features.FeatureView`` extends it, and documents the fields.
    """

    name: str
    _: KW_ONLY
    entity: Entity
    source: Source
    features: Mapping[str, Feature]
    owner: str = ""
    ttl: int | None = None
    hop: int | None = None
    description: str = ""
    tags: Sequence[str] = ()
    deprecated: str = ""
    key: KeyMapping = field(default_factory=FrozenMap)
    _flat_features: Mapping[str, Feature] = field(init=False, repr=False, compare=False)
    _dtypes: Mapping[str, DType] | None = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        validate_name("feature view", self.name)
        check_type(f"view {self.name!r}", "entity", self.entity, Entity)
        reject_frame(f"view {self.name!r}", "source", self.source)
        check_type(f"view {self.name!r}", "source", self.source, Source)
        set_fields(
            self,
            ttl=validate_duration(f"view {self.name!r}", "ttl", self.ttl),
            hop=validate_duration(f"view {self.name!r}", "hop", self.hop, least=1),
        )
        check_strings(f"view {self.name!r}", description=self.description, owner=self.owner,
                    deprecated=self.deprecated)  # fmt: skip
        set_fields(self, tags=as_name_tuple(self.tags))
        set_fields(self, key=validate_event_key(self.name, self.entity, self.key))
        self._set_features(_validate_features(self.name, self.features))
        for name, feature in self._flat_features.items():
            self._check_feature(public_name(name), feature)
        self._check_hop()
        self._check_retention()
        if self.source.has_facts:
            check_fact_view(self.name, self.source.name, self.aggregations, self.ttl)
        if self.source.before_image is not None:
            check_reversible(self.name, self.aggregations, self.ttl)
        if self.source.is_open:
            self.evaluation_order()
        else:
            units = source_units(self.source)
            features = units.convert_all(self.name, self.features, self.evaluation_order())
            self._set_features(features)
            keys = {n: units.convert(expr) for n, expr in key_expressions(self.key).items()}
            set_fields(self, key=FrozenMap({**self.key, **keys}))
            self.dtypes()
        record_creation(self)

    def _set_features(self, features: Mapping[str, Feature]) -> None:
        set_fields(
            self, features=FrozenMap(features), _flat_features=flatten(features), _dtypes=None
        )

    def _check_feature(self, name: str, feature: Feature) -> None:
        if isinstance(feature, Aggregation):
            with error_context(f"{self.name}:{name}"):
                check_aggregation_inputs(feature)
                check_window(feature, self.source)
                check_request_event(feature, self.source)
                check_previous(self, feature)
            return
        with error_context(f"{self.name}:{name}"):
            reject_previous(*walk(feature))
        columns = [operand for operand in feature.names() if not operand.startswith("@")]
        if columns:
            raise DefinitionError(
                f"{self.name}:{name} reads the column {columns[0]!r} without an aggregation",
                aggregation_hint(feature, columns[0]),
            )
        other_refs = [operand[1:] for operand in feature.names() if ":" in operand]
        if other_refs:
            raise DefinitionError(
                f"feature {self.name}:{name} cannot reference {other_refs[0]!r} from another view",
                "Use a RequestView to combine features from different views.",
            )

    def _check_hop(self) -> None:
        windows = [a.window for a in self.aggregations.values() if a.window is not None]
        if self.hop is None or not windows:
            return
        max_hop = default_hop(min(windows))
        if self.hop > max_hop:
            raise DefinitionError(
                f"view {self.name!r}: a hop of {duration(self.hop)} exceeds the maximum of "
                f"{duration(max_hop)} for its shortest window ({duration(min(windows))})",
                f"Use at most {duration(max_hop)}, or remove hop=.",
            )

    def _check_retention(self) -> None:
        """Raises DefinitionError if a window exceeds the source's retention period."""
        retention = self.source.keep
        if retention is None:
            return
        for name, aggregation in self.aggregations.items():
            max_age = aggregation.max_event_age(self.hop)
            if max_age is None or max_age > retention:
                window = "a window that, with its ending=, is" if aggregation.ending else "a window"
                raise DefinitionError(
                    f"feature {self.name}:{public_name(name)} requires more history than "
                    f"source {self.source.name!r} retains",
                    f"Use {window} at least one hop shorter than keep=, or remove keep=.",
                )

    @property
    def aggregations(self) -> dict[str, Aggregation]:
        """The aggregations by name. Those inside an expression have names such as ``ratio#1``."""
        return {n: f for n, f in self._flat_features.items() if isinstance(f, Aggregation)}

    @property
    def derived(self) -> dict[str, Expr]:
        """The features computed from other features of the view, by name."""
        return {n: f for n, f in self._flat_features.items() if isinstance(f, Expr)}

    def evaluation_order(self) -> tuple[str, ...]:
        """Returns the derived features in dependency order. Raises DefinitionError for a cycle."""
        return evaluation_order(self.name, self.derived, self.aggregations)

    def dtypes(self) -> dict[str, DType]:
        """Infers each feature's type. Raises DefinitionError if a feature is invalid."""
        dtypes = self.all_dtypes()
        return {name: dtypes[name] for name in self.features}

    def all_dtypes(self) -> dict[str, DType]:
        """Infers the types of the features, and of the aggregations inside their expressions."""
        if (dtypes := self._dtypes) is None:
            set_fields(self, _dtypes=(dtypes := self._infer_dtypes()))
        return dict(dtypes)

    def _infer_dtypes(self) -> dict[str, DType]:
        columns = self.source.view_columns
        self._check_keys(columns)
        dtypes = {}
        for name, aggregation in self.aggregations.items():
            with error_context(f"{self.name}:{public_name(name)}"):
                if self.source.before_image is not None:
                    check_infallible(aggregation, columns)
                dtypes[name] = output_dtype(without_previous(aggregation), columns)
        schema = {f"@{name}": dtype for name, dtype in dtypes.items()}
        dtypes |= infer_derived_types(self.name, self.derived, self.evaluation_order(), schema)
        return {name: dtypes[name] for name in self._flat_features}

    def _check_keys(self, columns: Mapping[str, DType]) -> None:
        for name, dtype in zip(self.entity.keys, self.entity.types, strict=True):
            key = self.key.get(name, name)
            if isinstance(key, Expr):
                check_key_type(f"view {self.name!r}: key {name!r}", key, columns, dtype)
                continue
            actual_type = columns.get(key)
            if actual_type != dtype:
                hint = (
                    f"Declare the entity with type={actual_type}, or correct the source's schema."
                )
                if actual_type is None:
                    hint = did_you_mean(key, columns, "columns")
                elif actual_type == "float":
                    hint = (
                        "A key cannot be a float. If pandas turned ids into floats, give the "
                        f"source schema={{{key!r}: int, …}} and the entity type=int."
                    )
                raise DefinitionError(
                    f"view {self.name!r}: entity {self.entity.name!r} requires {key}: {dtype}, "
                    f"but source {self.source.name!r} has {actual_type or 'no such column'}",
                    hint,
                )

    @property
    def key_inputs(self) -> tuple[str, ...]:
        """The source columns that determine an event's entity."""
        parts = (self.key.get(name, name) for name in self.entity.keys)
        names = ([part] if isinstance(part, str) else part.names() for part in parts)
        return tuple(dict.fromkeys(chain(*names)))

    @property
    def event_key_columns(self) -> tuple[str, ...]:
        """The source column for each entity key, or a hidden name if the key is computed."""
        return key_column_names(self.name, self.entity, self.key)

    @property
    def stored_key_columns(self) -> tuple[str, ...]:
        """The source columns that are part of the entity key as they are."""
        return tuple(name for name in self.event_key_columns if not is_computed_column(name))

    @property
    def retraction_columns(self) -> tuple[str, ...]:
        """The columns whose values a before-image shares with the row that it retracts."""
        names = {name for each in self.aggregations.values() for name in each.columns()}
        return tuple(sorted(name for name in names if name != self.source.before_image))

    def needs_history(self, aggregations: Mapping[str, Aggregation] | None = None) -> bool:
        """Whether what an event contributes depends on its entity's earlier events, of any age."""
        selected = self.aggregations if aggregations is None else aggregations
        return self.source.matches_retractions or uses_previous(*selected.values())

    def columns_read(
        self, aggregations: Mapping[str, Aggregation] | None = None
    ) -> tuple[str, ...]:
        """Returns the source columns read by ``aggregations`` (default: all aggregations)."""
        source = self.source
        names = [*self.key_inputs, source.event_time, source.available_at]
        option_columns = (source.sequence, *source.id_columns, source.before_image)
        names += [name for name in option_columns if name is not None]
        for aggregation in (self.aggregations if aggregations is None else aggregations).values():
            names += aggregation.columns()
        if uses_previous(*(self.aggregations if aggregations is None else aggregations).values()):
            names += PreviousColumns.from_view(self).inputs
        if source.matches_retractions:
            names += self.retraction_columns
        return tuple(dict.fromkeys([*names, *source.join_keys(names)]))

    def as_(self, role: str, key: KeyMapping) -> ViewRole:
        """Returns an alias of the view that is looked up by other columns or by expressions.

        Args:
            role: The name to use for the view, such as ``"origin"``.
            key: Maps entity keys to request or spine columns, such as ``{"airport": "origin"}``,
                or to expressions of features, request fields and the query time, such as
                ``{"city": ref("profile:city")}``.
        """
        return ViewRole(self, role, key)

    def as_join(self) -> ViewRole:
        """Returns the role under which a source joins the view."""
        return ViewRole(self, short_name(self.name))

    def hashed_data(self) -> Any:
        """Omits the source columns that the view does not read, so that adding one is no change."""
        return _with_sorted_features(self) | {"source": hashed_source(self)}


def with_alias(view: FeatureView, name: str) -> FeatureView:
    """Like ``replace(view, name=name)``, but without checking every feature again."""
    validate_name("feature view", name)
    set_fields(alias := copy(view), name=name)
    return alias


def with_features(view: FeatureView, features: Collection[str]) -> FeatureView:
    """Returns a copy of the view with only these features and their dependencies."""
    expressions = {name: each for name, each in view.features.items() if isinstance(each, Expr)}
    required_features = with_dependencies(features, expressions, view.evaluation_order())
    users = [n for n, each in view.features.items() if uses_previous(*aggregations_in(each))]
    if any(name in required_features for name in users):  # together, their columns break ties
        order = view.evaluation_order()
        required_features = with_dependencies([*features, *users], expressions, order)
    return replace(
        view, features={n: f for n, f in view.features.items() if n in required_features}
    )


def joined_views(source: Source) -> tuple[ViewRole, ...]:
    """Returns the views that are joined to a source's rows."""
    return tuple(source.joins or ())  # type: ignore[arg-type]  # all are roles by now


def hashed_source(view: FeatureView) -> Any:
    """Returns the options, columns and joins of a view's source that determine its values."""
    source, used_columns = view.source, set(view.columns_read())
    data = source_options(source)
    data.pop("joins", None)
    if source.schema is not None:
        data["schema"] = sorted(
            [n, dtype] for n, dtype in source.schema.items() if n in used_columns
        )
    for join in joined_views(source):
        features = [n for n in join.view.features if joined_column(join.role, n) in used_columns]
        if features:
            view_data = with_features(join.view, features).hashed_data()
            data.setdefault("joins", []).append([join.role, list(join.key_columns), view_data])
    return data


def _with_sorted_features(view: FeatureView | RequestView) -> Any:
    features = ([name, strip_metadata(to_data(f))] for name, f in view.features.items())
    return strip_metadata(to_data(view)) | {"features": sorted(features)}


def source_units(source: Source) -> Units:
    """Creates a unit converter for a source's columns, including joined features."""
    joined_quantities = {
        joined_column(join.role, name): quantity
        for join in joined_views(source)
        for name, quantity in feature_quantities(join.view).items()
    }
    return Units(source.view_columns, measured=joined_quantities)


def feature_quantities(view: FeatureView) -> dict[str, Quantity]:
    """Returns each feature's inferred unit information. The source must have a schema."""
    units = source_units(view.source)
    units.convert_all(view.name, view.features, view.evaluation_order())
    return units.features


def _validate_features(view: str, features: Any) -> FrozenMap[Feature]:
    check_type(f"view {view!r}", "features", features, Mapping)
    if not features:
        raise DefinitionError(f"view {view!r} has no features", "Add at least one feature.")
    features = expand_sequences(view, features)
    for name, feature in features.items():
        validate_name("feature", name)
        with error_context(f"{view}:{name}"):
            reject_incomplete_when(feature)
            if isinstance(feature, RecordCall):
                to_expr(feature)  # explains that a field must be selected
        if not isinstance(feature, (Aggregation, Expr)):
            raise DefinitionError(
                f"feature {view}:{name} has unsupported type {type(feature).__name__}",
                "Use an aggregation such as mean(col('x')), or an expression with ref('…').",
            )
        if isinstance(feature, Expr):
            check_expr_size(f"{view}:{name}", feature)
        for aggregation in aggregations_in(feature):
            for expr in aggregation.expressions():
                check_expr_size(f"{view}:{name}", expr)
    return FrozenMap({n: to_expr(f) if isinstance(f, Expr) else f for n, f in features.items()})


@stored_as("role", "key")
@dataclass(frozen=True, slots=True, eq=False)
class ViewRole(ByValue, SourceJoin, SuggestsAttributes):
    """An alias of a feature view, created by ``FeatureView.as_``.

    ``key`` maps entity keys to request or spine columns, or to expressions.
    """

    view: FeatureView
    role: str
    key: KeyMapping = field(default_factory=FrozenMap)

    def __post_init__(self) -> None:
        validate_name("role", self.role)
        set_fields(self, key=validate_lookup_key(self.role, self.view.entity, self.key))

    @property
    def key_columns(self) -> tuple[str, ...]:
        """The request or spine column for each entity key, or a hidden name if it is computed."""
        return key_column_names(self.role, self.view.entity, self.key)

    @property
    def key_references(self) -> tuple[str, ...]:
        """The features that the key is computed from, as ``view:feature``."""
        return tuple(chain(*map(feature_references, key_expressions(self.key).values())))

    @property
    def is_open(self) -> bool:
        """Whether the view's source has no schema yet."""
        return self.view.source.is_open

    def as_join(self) -> ViewRole:
        """Returns the role itself."""
        return self

    def joined_types(self) -> dict[str, DType]:
        """Returns the types of the joined columns, which are unknown while the view is open."""
        dtypes = {} if self.is_open else self.view.dtypes()
        return {joined_column(self.role, name): dtype for name, dtype in dtypes.items()}

    def check_source(self, source: Source) -> None:
        """Raises DefinitionError if the source's options do not allow this join."""
        check_join(source, self.view, self.role, self.key)

    def check_schema(self, source: Source) -> None:
        """Raises DefinitionError if the source lacks a key column of the right type."""
        check_join_keys(source, self.view, self.key_columns)


@stored_as("request_view", "request", "features")
@dataclass(frozen=True, slots=True, eq=False)
class RequestView(Computed, SuggestsAttributes):
    """On-demand features computed from request fields, the query time and other features.

    ``tondo.features.RequestView`` extends it, and documents the fields.
    """

    name: str
    request: Mapping[str, Any]
    features: Mapping[str, Expr]
    description: str = ""
    owner: str = ""
    tags: Sequence[str] = ()

    def __post_init__(self) -> None:
        validate_name("request view", self.name)
        context = f"request view {self.name!r}"
        check_type(context, "request", self.request, Mapping)
        check_strings(context, description=self.description, owner=self.owner)
        fields = {
            validate_column_name(context, n): dtype_of(kind) for n, kind in self.request.items()
        }
        features = _validate_features(self.name, self.features)
        if any(
            FORECAST_TIME in each.names() for each in features.values() if isinstance(each, Expr)
        ):
            fields.setdefault(FORECAST_TIME, "time")
        set_fields(
            self, request=FrozenMap(fields), features=features, tags=as_name_tuple(self.tags)
        )
        for name, feature in features.items():
            self._check_feature(name, feature)
        order = self.evaluation_order()
        set_fields(self, features=FrozenMap(Units(fields).convert_all(self.name, features, order)))
        if not self.reads_other_views:
            schema = dict(self.request)
            infer_derived_types(self.name, self.features, order, schema)
        record_creation(self)

    def _check_feature(self, name: str, feature: Feature) -> None:
        if isinstance(feature, Aggregation) or aggregations_in(feature):
            raise DefinitionError(
                f"feature {self.name}:{name}: request views do not support aggregations",
                "Move the feature to a FeatureView.",
            )
        for column in (operand for operand in feature.names() if not operand.startswith("@")):
            if column not in self.request:
                raise DefinitionError(
                    f"feature {self.name}:{name} references unknown request field {column!r}",
                    did_you_mean(column, self.request, "fields"),
                )

    @property
    def reads_other_views(self) -> bool:
        """Whether any feature references another view."""
        return any(":" in name for f in self.features.values() for name in f.names())

    def evaluation_order(self) -> tuple[str, ...]:
        """Returns the view's feature names in dependency order."""
        return evaluation_order(self.name, self.features, ())

    def hashed_data(self) -> Any:
        """Ignores the order of the features."""
        return _with_sorted_features(self)


ServiceMember = FeatureView | ViewRole | RequestView | str


@stored_as("service", "defaults")
@dataclass(frozen=True, slots=True, eq=False)
class FeatureService(ByValue, SuggestsAttributes):
    """The features that an application reads together, with defaults for missing values.

    Args:
        name: The service's name.
        views: Views, roles, or references such as ``"view:feature"`` and ``"view:*"``.
        max_staleness: The duration after which features count as stale.
        on_stale: How to handle stale features: ``"default"`` or ``"error"``.
        clock: ``"wall"`` or ``"replay"``.
        defaults: Default values by ``view:feature``.
        lag: How much later than their ``available_at`` events reach serving. Joins count them
            that much later.
    """

    name: str
    views: Sequence[ServiceMember]
    max_staleness: int | None = None
    on_stale: str = "default"
    clock: str = "wall"
    defaults: Mapping[str, Any] = field(default_factory=FrozenMap)
    lag: int = 0
    owner: str = ""
    description: str = ""

    def __post_init__(self) -> None:
        validate_name("feature service", self.name)
        context = f"service {self.name!r}"
        members = (self.views,) if isinstance(self.views, ServiceMember) else self.views
        check_type(context, "views", members, tuple | list)
        check_type(context, "defaults", self.defaults, Mapping)
        check_strings(context, description=self.description, owner=self.owner)
        defaults = {
            ref: _validate_default(context, ref, value) for ref, value in self.defaults.items()
        }
        set_fields(self, views=tuple(members), defaults=FrozenMap(defaults))
        if not self.views:
            raise DefinitionError(f"{context} has no views", "Add at least one view.")
        for member in self.views:
            check_type(context, "views", member, ServiceMember)
        set_fields(
            self,
            max_staleness=validate_duration(context, "max_staleness", self.max_staleness, least=1),
            lag=validate_duration(context, "lag", self.lag, least=0) or 0,
        )
        check_choice(context, "clock", self.clock, ("wall", "replay"))
        check_choice(context, "on_stale", self.on_stale, ("default", "error"))
        record_creation(self)

    @property
    def key_references(self) -> list[str]:
        """The features that the roles' keys read, except for those of the roles themselves."""
        roles = {member.role: member for member in self.views if isinstance(member, ViewRole)}
        refs = chain(*(role.key_references for role in roles.values()))
        return [ref for ref in refs if ref.partition(":")[0].partition("@")[0] not in roles]


def _validate_default(context: str, ref: str, value: Any) -> Any:
    """Validates a default. Durations are rejected unless the feature's name indicates µs."""
    check_type(context, "a key of defaults", ref, str)
    if (duration_us := as_duration(value)) is value:
        return to_plain_number(value)  # a plan warns if it looks like a duration in the wrong unit
    if not has_microsecond_suffix(str(ref)):
        raise DefinitionError(
            f"{context}: the default for {ref} must be a plain number, not a duration",
            "Convert it to the feature's unit. Time differences are in seconds, as in "
            "days(7) / seconds(1).",
        )
    return to_plain_number(duration_us)


Definition = Entity | Source | FeatureView | RequestView | FeatureService


def kind_of(definition: Definition) -> type:
    """Returns the member of ``Definition`` that a definition is an instance of."""
    kinds: tuple[type, ...] = get_args(Definition)
    return next(kind for kind in kinds if isinstance(definition, kind))
