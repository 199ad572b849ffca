"""Warnings for definitions that seem to mix up time units."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, fields, replace
from functools import lru_cache
from typing import Any

from tondo.features.definitions.expectations import Expect
from tondo.features.definitions.mistakes.keys import labeled_keys
from tondo.features.definitions.nested import feature_aggregations
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import (
    FeatureService,
    FeatureView,
    RequestView,
    ViewRole,
    source_units,
)
from tondo.features.durations import MILLISECOND, MINUTE, SECOND, duration, is_duration, is_multiple
from tondo.features.errors import DefinitionError
from tondo.features.findings import Finding
from tondo.features.language.derivation import feature_references
from tondo.features.language.expressions import DurationLit, Expr, Lit
from tondo.features.language.units.conversion import Units
from tondo.features.language.units.findings import Findings, looks_like_microseconds
from tondo.features.language.units.quantities import Quantity, has_microsecond_suffix
from tondo.features.values.checks import (
    BareNumber,
    duration_hint,
    is_round_in_another_unit,
    lacks_unit,
)
from tondo.features.values.naming import short_name

_View = FeatureView | RequestView
_DURATION_FIELDS = ("ttl", "lag", "lateness", "max_staleness", "duplicates_within")


class UnitWarnings:
    """Detects time unit mistakes in the applied and the planned definitions.

    Earlier releases stored ``days(7)`` as plain microseconds, even in expressions measured in
    seconds.
    """

    def __init__(
        self, replaced_definitions: Mapping[str, Any], new_definitions: Mapping[str, Any]
    ) -> None:
        self._applied_definitions = replaced_definitions
        self._new_index, self._old_index = (
            _DefinitionIndex.from_definitions(new_definitions),
            _DefinitionIndex.from_definitions({**new_definitions, **self._applied_definitions}),
        )

    def changes_values(self, address: str) -> bool:
        """Returns whether unit conversion changes a view's values in this plan.

        The view's fingerprint misses this change if the unit is inferred from another view or from
        a schemaless source.
        """
        old_definition, new_definition = (
            self._applied_definitions.get(address),
            self._new_index.by_address.get(address),
        )
        if not isinstance(old_definition, _View) or not isinstance(new_definition, _View):
            return False
        return bool(
            self._old_index.convert_units(old_definition).fingerprint
            != self._new_index.convert_units(new_definition).fingerprint
        )

    def warnings(self, hidden: Collection[str] = ()) -> Iterator[Finding]:
        """Yields unit warnings for every definition whose address is not in ``hidden``."""
        for address, definition in self._new_index.by_address.items():
            if address in hidden:
                continue
            planned_by_name = self._new_index.find_unit_errors(definition)
            applied_by_name = self._old_index.find_unit_errors(
                self._applied_definitions.get(address)
            )
            for name in {**applied_by_name, **planned_by_name}:
                old_findings, new_findings = (
                    applied_by_name.get(name, Findings()),
                    planned_by_name.get(name, Findings()),
                )
                yield from _feature_warnings(address, name, old_findings, new_findings)
            for name, expr, view in labeled_keys(definition):
                yield from self.expression_warnings(address, {name: expr}, view.source.schema or {})
            if isinstance(definition, FeatureService):
                yield from self._default_value_warnings(address, definition)
            for name, duration_us in _durations(definition):
                if _is_too_short(duration_us):
                    yield Finding(
                        "bare-duration",
                        f"{address}: {name} is only {duration(duration_us)}, because a bare "
                        "number means microseconds",
                        "Use seconds(), hours() or days().",
                        subject=address,
                    )

    def expression_warnings(
        self, address: str, expressions: Mapping[str, Expr], columns: Mapping[str, str]
    ) -> Iterator[Finding]:
        """Yields unit warnings for expressions over ``columns`` and features."""
        with suppress(DefinitionError):  # invalid expressions are reported where they are used
            feature_refs = {
                read for expr in expressions.values() for read in feature_references(expr)
            }
            names = {name for expr in expressions.values() for name in expr.names()}
            outputs = {name.replace("__", ":", 1): name for name in names - {*columns}}
            quantities = {
                outputs[ref]: q for ref, q in self._new_index.resolve_quantities(outputs).items()
            }
            columns = {**dict.fromkeys(quantities, ""), **columns}
            units = Units(columns, self._new_index.resolve_quantities(feature_refs), quantities)
            units.convert_all(address, expressions, ())
            for name, findings in units.findings.items():
                yield from _feature_warnings(address, name, Findings(), findings)

    def _default_value_warnings(self, address: str, service: FeatureService) -> Iterator[Finding]:
        for ref, value in service.defaults.items():
            if not isinstance(value, int | float) or has_microsecond_suffix(ref):
                continue
            unit = self._new_index.feature_unit(ref)
            is_suspect = is_multiple(value, MINUTE / 2) or (unit and _looks_like_micros(value))
            if is_suspect and unit != 1:
                yield Finding(
                    "bare-duration",
                    f"{address}: the default of {ref} looks like {duration(round(value))} in "
                    "microseconds",
                    "Specify it in the feature's unit. Timestamp differences are in seconds: "
                    "days(7) / seconds(1).",
                    subject=address,
                )
            elif unit == 1 and value > 1 and value % SECOND:
                yield Finding(
                    "bare-duration",
                    f"{address}: the default of {ref} is {value:,}, but the feature is in "
                    "microseconds",
                    "Specify a duration, such as days(7).",
                    subject=address,
                )


def bare_number_warnings(definition: Any) -> Iterator[Finding]:
    """Warns about durations written as bare numbers that seem to be in the wrong unit.

    Call this before serialization, after which bare numbers and durations look the same.
    """
    for name, duration_us in _durations(definition):
        is_window = name not in ("fresh", *_DURATION_FIELDS)
        is_bare_number = (
            isinstance(duration_us, BareNumber) if is_window else not is_duration(duration_us)
        )
        if (
            is_bare_number
            and is_round_in_another_unit(duration_us)
            and not _is_too_short(duration_us)
        ):
            yield Finding(
                "bare-duration",
                f"{type(definition).__name__}/{definition.name}: {name} is only "
                f"{duration(duration_us)}, because a bare number such as {duration_us} means "
                "microseconds",
                duration_hint(duration_us),
                subject=f"{type(definition).__name__}/{definition.name}",
                severity="error",
            )


def _is_too_short(duration_us: int) -> bool:
    if duration_us > MINUTE and duration_us % SECOND in (
        1,
        SECOND - 1,
    ):  # ±1 µs shifts an open bound
        return False
    return duration_us > 1 and bool(duration_us % MILLISECOND or lacks_unit(int(duration_us)))


def _feature_warnings(
    address: str, name: str, old_findings: Findings, new_findings: Findings
) -> Iterator[Finding]:
    """Yields a feature's unit warnings, including at most one warning about constants."""
    subject, ref = f"{address}: {name}", f"{address.partition('/')[2]}:{name}"
    yield from (warning.about(ref, f"{subject} ") for warning in new_findings.warnings)
    duration_values = {
        each.value for each in new_findings.constants if isinstance(each, DurationLit)
    }
    suspect_values = [
        number for number in _bare_numbers(new_findings.constants) if _looks_like_micros(number)
    ]
    corrected_values = [
        n
        for n in _bare_numbers(old_findings.constants)
        if n / SECOND in duration_values or _looks_like_micros(n)
    ]
    if suspect_values:
        yield Finding(
            "unit-mismatch",
            f"{subject} combines seconds with {suspect_values[0]:,.0f}, which looks like "
            f"{duration(round(suspect_values[0]))} in microseconds",
            "If so, its values are wrong: use a duration such as days(7) or days(1) * 1.5, "
            "apply the project, and retrain the affected models.",
            subject=ref,
        )
    elif corrected_values:
        advice = "Fix the definition, then" if new_findings.warnings else "This change corrects it;"
        yield Finding(
            "unit-mismatch",
            f"{subject}, as applied, combines seconds with "
            f"{duration(round(corrected_values[0]))} in microseconds, so its values are wrong",
            f"{advice} materialize the view and retrain the affected models.",
            subject=ref,
        )


def _bare_numbers(constants: Sequence[Lit]) -> list[float]:
    values = (each.value for each in constants if not isinstance(each, DurationLit))
    return [value for value in values if isinstance(value, int | float) and value]


def _looks_like_micros(number: float) -> bool:
    """Whether a number looks like a whole number of seconds expressed in µs.

    Excludes large powers of ten, which usually mean "never", and whole days expressed in seconds.
    """
    if looks_like_microseconds(number):
        return True
    magnitude = abs(number)
    is_sentinel = magnitude >= 1e8 and f"{magnitude:.15e}".startswith("1.000000000000000")
    is_whole_days = magnitude < 1e10 and magnitude % 86_400 == 0 and magnitude % (60 * SECOND) != 0
    return (
        is_multiple(magnitude, SECOND)
        and magnitude < 1e16
        and not is_sentinel
        and not is_whole_days
    )


def _durations(definition: Any) -> Iterator[tuple[str, int]]:
    # For a missing attribute, getattr would search for a spelling suggestion.
    values = {field.name: getattr(definition, field.name) for field in fields(definition)}
    expectations = values.get("expect")
    if isinstance(expectations, Expect) and expectations.fresh:
        yield "fresh", expectations.fresh
    for name in _DURATION_FIELDS:
        if duration_us := values.get(name):
            yield name, duration_us
    if isinstance(definition, FeatureView):
        for name, aggregation in feature_aggregations(definition):
            if aggregation.window is not None:
                yield f"the window of {name}", aggregation.window
            if aggregation.ending:
                yield f"the ending of {name}", aggregation.ending


@dataclass(frozen=True, slots=True)
class _DefinitionIndex:
    """An index of definitions by address, and of views by full name, short name and role."""

    by_address: Mapping[str, Any]
    views: Mapping[str, _View]

    @classmethod
    def from_definitions(cls, by_address: Mapping[str, Any]) -> _DefinitionIndex:
        views: dict[str, _View] = {}
        for definition in by_address.values():
            if isinstance(definition, _View):
                views[definition.name] = definition
                views.setdefault(short_name(definition.name), definition)
            elif isinstance(definition, FeatureService):
                views |= {m.role: m.view for m in definition.views if isinstance(m, ViewRole)}
        return cls(by_address, views)

    def find_unit_errors(self, definition: Any) -> dict[str, Findings]:
        """Returns the suspected unit errors for each feature or rule in a definition."""
        with suppress(DefinitionError):  # the plan itself reports definitions that are invalid
            if isinstance(definition, _View):
                return self._view_units(definition, ()).findings
            if isinstance(definition, Source) and isinstance(definition.expect, Expect):
                rules, units = definition.expect.rows, Units(definition.schema or {})
                units.convert_all(definition.name, rules, tuple(rules))
                return units.findings
        return {}

    def feature_unit(self, ref: str) -> float:
        """Returns the unit of ``view:feature`` in µs, or 0 if it is not known to be a duration."""
        with suppress(DefinitionError):
            if (quantity := self.resolve_quantities([ref]).get(ref)) and quantity.has_unit:
                return quantity.unit
        return 0

    def convert_units(self, view: Any) -> Any:
        """Returns the view after the unit conversions that a feature service would apply."""
        with suppress(DefinitionError):
            units = self._input_units(view, ())
            features = units.convert_all(view.name, view.features, view.evaluation_order())
            return replace(view, features=features)
        return view

    def _input_units(self, view: _View, path: tuple[str, ...]) -> Units:
        if isinstance(view, FeatureView):
            return _source_units(view.source)
        feature_refs = {ref for expr in view.features.values() for ref in feature_references(expr)}
        return Units(view.request, self.resolve_quantities(feature_refs, (*path, view.name)))

    def _view_units(self, view: _View, path: tuple[str, ...]) -> Units:
        if isinstance(view, FeatureView):
            return _feature_view_units(_SameView(view))
        return _with_features(self._input_units(view, path), view)

    def resolve_quantities(
        self, refs: Collection[str], path: tuple[str, ...] = ()
    ) -> dict[str, Quantity]:
        """Maps each feature reference to its dimension and unit.

        ``path`` lists the views already being resolved, which are skipped to avoid cycles.
        """
        quantities: dict[str, Quantity] = {}
        for ref in refs:
            address, _, feature = ref.rpartition(":")
            view = self.views.get(address.partition("@")[0])
            if view is not None and view.name not in path:
                features = self._view_units(view, path).features
                quantities |= {ref: features[feature]} if feature in features else {}
        return quantities


@dataclass(frozen=True, slots=True, eq=False)
class _SameView:
    """Compares by identity, since comparing contents costs about as much as checking them."""

    view: FeatureView

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _SameView) and self.view is other.view

    def __hash__(self) -> int:
        return id(self.view)


@lru_cache(maxsize=8_192)
def _feature_view_units(key: _SameView) -> Units:
    """Cached, because every plan checks all views, and the result depends only on the view."""
    return _with_features(_source_units(key.view.source), key.view)


def _with_features(units: Units, view: _View) -> Units:
    units.convert_all(view.name, view.features, view.evaluation_order())
    return units


def _source_units(source: Source) -> Units:
    """Returns a source's column units. For schemaless sources, only timestamp columns are typed."""
    if source.is_open:
        return Units(dict.fromkeys((source.event_time, source.available_at), "time"))
    return source_units(source)
