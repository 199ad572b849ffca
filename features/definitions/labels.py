"""The ``Label`` definition: an aggregation over a window after a row."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, replace
from datetime import date, timedelta
from typing import NamedTuple

from tondo.features.definitions.creations import collect_creations
from tondo.features.definitions.hints import SuggestsAttributes, reject_frame
from tondo.features.definitions.periods import (
    Period,
    Times,
    format_period,
    validate_period,
    validate_time,
    validate_zone,
)
from tondo.features.definitions.serial import stored_as
from tondo.features.definitions.sources import Entity, Source
from tondo.features.definitions.views import Feature, FeatureView, feature_quantities, joined_views
from tondo.features.definitions.window_checks import MAX_ENDING_HOPS
from tondo.features.durations import duration
from tondo.features.errors import DefinitionError
from tondo.features.language.aggregation_types import check_aggregation_inputs
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.composition import aggregations_in, map_leaves
from tondo.features.language.derivation import (
    check_expr_size,
    error_context,
    feature_references,
    infer_derived_types,
)
from tondo.features.language.expressions import (
    Aggregated,
    Expr,
    Ref,
    reject_incomplete_when,
    to_expr,
    uses_query_time,
    walk,
)
from tondo.features.language.previous import reject_previous
from tondo.features.language.python_calls import calls_python
from tondo.features.language.units.conversion import Units
from tondo.features.values.checks import (
    as_name_tuple,
    check_choice,
    check_type,
    set_fields,
    validate_duration,
)
from tondo.features.values.dtypes import DType
from tondo.features.values.frozen import ByValue, FrozenMap
from tondo.features.values.naming import did_you_mean
from tondo.features.values.windows import default_hop


@stored_as("label", "on")
@dataclass(frozen=True, slots=True, eq=False)
class Label(ByValue, SuggestsAttributes):
    """An outcome to predict: an aggregation of the events in a window after each row.

    ``tondo.features.Label`` extends it, and documents the fields.
    """

    source: Source
    outcome: Aggregation | Expr
    _: KW_ONLY
    within: int | timedelta | str
    on: Entity | str | Sequence[str] | Mapping[str, str]
    after: int | timedelta | str = 0
    wait: int | timedelta | None = None
    closed: str | None = None
    zone: str | None = None
    complete_from: date | str | int | None = None
    complete_until: date | str | int | None = None

    def __post_init__(self) -> None:
        reject_frame("label", "source", self.source)
        check_type("label", "source", self.source, Source)
        context = f"the label of source {self.source.name!r}"
        if self.source.has_facts:
            raise DefinitionError(
                f"{context} needs event times, but the source has no event_time=",
                "Set event_time= to its time column.",
            )
        with error_context(context):
            self._set_outcome()
            self._set_keys()
        self._set_times(context)
        if not self.source.is_open:
            _check_types(self)

    def _set_outcome(self) -> None:
        reject_incomplete_when(self.outcome)
        if not isinstance(self.outcome, Aggregation | Expr) or not aggregations_in(self.outcome):
            raise DefinitionError(
                "the outcome has no aggregation",
                "Aggregate the window's events, as in count() > 0 or first(col('amount')).",
            )
        outcome = to_expr(self.outcome)
        check_expr_size("the outcome", outcome)
        reject_previous(*walk(outcome))
        if feature_references(outcome):
            raise DefinitionError(
                "the outcome cannot read features with ref()",
                "Use aggregations, and col('…') for a column of the row.",
            )
        for each in aggregations_in(outcome):
            if any(map(uses_query_time, each.expressions())):
                raise DefinitionError(
                    "query_time() cannot be used inside an aggregation",
                    "Set the window with within= and after=, or subtract the row's time from an "
                    "aggregation, as in min(col('at')) - query_time().",
                )
            check_aggregation_inputs(each)
            if each.window or each.event_count or each.includes_request:
                method = "including_request()" if each.includes_request else "over()"
                raise DefinitionError(
                    f"{method} does not apply, because within= and after= set the window",
                    f"Remove {method}. For the next three values, use first(col('x'), k=3).",
                )
            if calls_python(outcome, *each.expressions()):
                raise DefinitionError(
                    "the outcome calls a Python function, which only features can do",
                    "Compute it as a column of a derived table (Source(derived=…)).",
                )
        set_fields(self, outcome=outcome)

    def _set_keys(self) -> None:
        on = self.on.keys if isinstance(self.on, Entity) else self.on
        keys = dict(on) if isinstance(on, Mapping) else {name: name for name in as_name_tuple(on)}
        as_name_tuple([*keys, *keys.values()])
        columns = None if self.source.is_open else self.source.view_columns
        for name in keys.values():
            if columns is not None and name not in columns:
                hint = did_you_mean(name, columns, "columns")
                raise DefinitionError(f"column {name!r} in on= not found", hint)
        set_fields(self, on=FrozenMap(keys))

    def _set_times(self, context: str) -> None:
        validate_zone(context, self.zone)
        if self.within is None:
            raise DefinitionError(f"{context} has no window", "Set within=, such as days(30).")
        if self.closed is not None:
            check_choice(context, "closed", self.closed, ("left", "right"))
        validate_duration(context, "wait", self.wait, least=0)  # rejects calendar months
        set_fields(
            self,
            within=validate_period(context, "within", self.within),
            after=validate_period(context, "after", self.after, allow_zero=True) or 0,
            wait=validate_period(context, "wait", self.wait, allow_zero=True),
        )
        for name in ("complete_from", "complete_until"):
            set_fields(self, **{name: validate_time(context, name, getattr(self, name), self.zone)})
        if self.wait is None and self.has_late_events and self.source.lateness is None:
            raise DefinitionError(
                f"{context} would never be complete, because events can arrive at any later time",
                "Set how long to wait for them after the window, such as wait=hours(1).",
            )

    @property
    def has_late_events(self) -> bool:
        """Whether the source's events can become known after they happen."""
        return self.source.available_at != self.source.event_time

    @property
    def keys(self) -> dict[str, str]:
        """Maps each key column of the rows to the source's column."""
        assert isinstance(self.on, Mapping)
        return dict(self.on)

    @property
    def key_types(self) -> dict[str, DType]:
        """The types of the rows' key columns. The source must have a schema."""
        return {name: self.source.view_columns[column] for name, column in self.keys.items()}

    @property
    def row_columns(self) -> tuple[str, ...]:
        """The columns that rows need besides their time: the keys, and those in the outcome."""
        return tuple(dict.fromkeys([*self.keys, *to_expr(self.outcome).names()]))

    @property
    def wait_us(self) -> int:
        """The value of ``wait``, or its default, in µs."""
        if isinstance(self.wait, int):
            return int(self.wait)
        return int(self.source.lateness or 0) if self.has_late_events else 0

    @property
    def delay(self) -> int:
        """The longest time (µs) from a row until its label is complete."""
        return Period.of(self.after, self.within, zone=self.zone).longest + self.wait_us

    def windows(self, times: Times) -> tuple[Times, Times]:
        """Returns the start and the end of the window for each row time. All are in UTC µs."""
        return (
            Period.of(self.after, zone=self.zone).shift(times),
            Period.of(self.after, self.within, zone=self.zone).shift(times),
        )

    def completion_times(self, times: Times) -> Times:
        """Returns the time at which the label is complete for each row time, in UTC µs."""
        return self.windows(times)[1] + self.wait_us

    def with_default_closed(self, closed: str) -> Label:
        """Returns the label with this value of ``closed``, unless it has one."""
        return self if self.closed else replace(self, closed=closed)

    def describe(self) -> str:
        """Formats the label as one line, such as ``count() == 0 of purchases within 60d``."""
        from tondo.features.language.feature_text import format_feature

        text = format_feature(self.outcome)
        text = text[1:-1] if text.startswith("(") else text
        text += f" of {self.source.name} within {format_period(self.within)}"
        text += f", starting after {format_period(self.after)}" if self.after else ""
        return text + (f", known {duration(self.wait_us)} later" if self.wait_us else "")


def label_source(label: Label) -> Source:
    """Returns the source as a label reads it: an event that is too late for features may count."""
    source = label.source
    needs_keep = any(join.view.source.keep for join in joined_views(source))
    with collect_creations(None):
        return replace(source, lateness=None, keep=source.keep if needs_keep else None)


def max_wait(label: Label) -> int:
    """Returns the longest wait (µs) that a plan supports, allowing for short calendar windows."""
    return MAX_ENDING_HOPS * default_hop(nominal_length(label) * 3 // 4) - 1


def nominal_length(label: Label) -> int:
    """Returns the length of the longest window, in µs."""
    return Period.of(label.within).longest


def named_aggregations(label: Label) -> dict[str, Aggregation]:
    """Returns the outcome's aggregations, each with a name."""
    return {f"{a.kind}{i or ''}": a for i, a in enumerate(aggregations_in(label.outcome))}


def label_view(label: Label, features: Mapping[str, Feature]) -> FeatureView:
    """Returns a view with these features of the label's events, by the label's key."""
    keys = {f"key_{index}": column for index, column in enumerate(label.keys.values())}
    with collect_creations(None):
        entity = Entity("label", key=[*keys], type=[*label.key_types.values()])
        source = label_source(label)
        return FeatureView(
            "label", entity=entity, source=source, features=features, hop=1, key=keys
        )


def _check_types(label: Label) -> None:
    """Raises DefinitionError if the label does not fit its source's schema."""
    if label.wait_us > max_wait(label):
        raise DefinitionError(
            f"a wait of {duration(label.wait_us)} is too long for such a short label window",
            f"Set wait= to less than {duration(max_wait(label) + 1)}, or use a longer within=.",
        )
    if to_expr(label.outcome).names():  # the types of the row's columns are not known yet
        aggregation_view(label)
    else:
        type_outcome(label, {})


def windowed_aggregations(label: Label) -> dict[str, Aggregation]:
    """Returns a label's aggregations by name, with windows of about its length."""
    length = nominal_length(label)
    return {name: replace(each, window=length) for name, each in named_aggregations(label).items()}


def aggregation_view(label: Label) -> FeatureView:
    """Returns a view of the outcome's aggregations."""
    return label_view(label, windowed_aggregations(label))


class TypedOutcome(NamedTuple):
    """An outcome that refers to its aggregations as ``@name``, and the types of its inputs."""

    expr: Expr
    schema: dict[str, DType]
    dtype: DType


def type_outcome(label: Label, row_types: Mapping[str, DType]) -> TypedOutcome:
    """Types a label's outcome for rows with the given columns. Raises DefinitionError."""
    view = aggregation_view(label)
    names = {aggregation: name for name, aggregation in named_aggregations(label).items()}

    def to_reference(leaf: Expr) -> Expr:
        return Ref(names[leaf.aggregation]) if isinstance(leaf, Aggregated) else leaf

    features = {"outcome": map_leaves(to_expr(label.outcome), to_reference)}
    units = Units(row_types, feature_quantities(view))
    features = units.convert_all("label", features, ["outcome"])
    schema = {**row_types, **{f"@{n}": dtype for n, dtype in view.dtypes().items()}}
    dtype = infer_derived_types("label", features, ("outcome",), schema)["outcome"]
    return TypedOutcome(features["outcome"], schema, dtype)
