"""Applies unit conversion to feature expressions."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import cast

from tondo.features.findings import Finding
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.composition import flatten, unflatten
from tondo.features.language.derivation import error_context, feature_references
from tondo.features.language.expressions import Call, Col, DurationLit, Expr, Lit, Ref
from tondo.features.language.functions.casts import CAST_OPS, scalar_target
from tondo.features.language.functions.registry import Unit, unit_of
from tondo.features.language.internal_names import is_internal, public_name
from tondo.features.language.python_calls import spec_of
from tondo.features.language.units.aggregated import aggregated_quantity, product_quantity
from tondo.features.language.units.dates import check_dates
from tondo.features.language.units.epochs import EpochCheck
from tondo.features.language.units.findings import (
    RATE_HINT,
    Findings,
    check_threshold,
    unit_mismatch_error,
)
from tondo.features.language.units.legacy import is_legacy
from tondo.features.language.units.map_keys import check_positions, convert_key_cast, convert_lookup
from tondo.features.language.units.origins import Origins
from tondo.features.language.units.powers import check_legacy_powers
from tondo.features.language.units.products import ProductConverter, convert_by_ratios
from tondo.features.language.units.quantities import (
    CONSTANT,
    COUNT,
    MICROSECONDS,
    PENDING,
    SECONDS,
    TIME,
    UNKNOWN,
    Kind,
    Quantity,
    has_microsecond_suffix,
    raise_to_power,
)
from tondo.features.language.units.scales import ScaleCheck
from tondo.features.language.units.sums import (
    add_to_time,
    is_rate_constant,
    needs_conversion,
    unify_units,
)
from tondo.features.language.units.terms import Term, constant_value, convert_to_seconds, with_args
from tondo.features.user_code.specs import PYTHON_OP
from tondo.features.values.dtypes import DType

_ORDERING_OPS = frozenset({"lt", "le", "gt", "ge", "bins"})


class Units:
    """Converts units in expressions, and records the quantity that each feature measures.

    ``features`` and ``measured`` hold the known quantities of other views' features and of columns.
    ``findings`` collects plan warnings by feature.
    """

    def __init__(
        self,
        columns: Mapping[str, DType],
        features: Mapping[str, Quantity] | None = None,
        measured: Mapping[str, Quantity] | None = None,
    ) -> None:
        self._columns, self._column_quantities = columns, measured or {}
        self.features = dict(features or {})
        self.findings: dict[str, Findings] = {}
        self._current_findings = Findings()
        self._origins = Origins(columns, self._column_quantities, self.features)
        self._is_legacy = True

    def convert(self, expr: Expr) -> Expr:
        """Converts an expression to consistent units. Raises DefinitionError on a mismatch."""
        self._is_legacy = is_legacy(expr)
        return self._convert_root(expr).expr

    def convert_all[Feature: Aggregation | Expr](
        self, view: str, features: Mapping[str, Feature], order: Sequence[str]
    ) -> dict[str, Feature]:
        """Converts units in a view's features, visiting derived features in ``order``."""
        converted_features = self._convert_flat(view, flatten(features, share=False), order)
        return cast("dict[str, Feature]", unflatten(converted_features))

    def _convert_flat(
        self, view: str, features: Mapping[str, Aggregation | Expr], order: Sequence[str]
    ) -> dict[str, Aggregation | Expr]:
        converted_features = dict(features)
        self.findings |= {public_name(name): Findings() for name in features}
        epoch_check = EpochCheck(self._columns, self._column_quantities, self.features)
        recent_features = {
            n for n, each in features.items() if is_internal(n) or not is_legacy(each)
        }
        for name in (*(name for name in features if name not in order), *order):
            feature = features[name]
            if isinstance(feature, Expr) and recent_features & {*feature_references(feature)}:
                recent_features.add(name)
            self._is_legacy = name not in recent_features
            self._current_findings = self.findings[public_name(name)]
            with error_context(f"{view}:{public_name(name)}"):
                result, quantity = self._convert_feature(features[name])
            if quantity.kind is Kind.POWER and _multiplies_by_duration(features[name], quantity):
                self._current_findings.warn(
                    Finding(
                        "unit-mismatch",
                        "multiplies a time interval by a duration",
                        "To convert to days, divide by days(1).",
                    )
                )
            epoch_check.check(name, features[name], self._current_findings)
            if quantity.kind in (Kind.UNKNOWN, Kind.CONSTANT):
                quantity = MICROSECONDS if has_microsecond_suffix(name) else UNKNOWN
            if quantity.kind is Kind.RATIO and not self._is_legacy:
                quantity = COUNT  # so that no other view takes a factor for its conversion
            scale_check = ScaleCheck(self._leaf_quantity)
            quantity = replace(quantity, scale=scale_check.check(result))
            scale_check.check_name(name, quantity.scale)
            if (
                scale_check.warnings and not self._current_findings.warnings
            ):  # else they repeat the same cause
                self._current_findings.warn(scale_check.warnings[0])
            self._origins.check_local_times(result, self._current_findings)
            origin = self._origins.of(result, lambda key: self._convert_term(key).quantity)
            converted_features[name], self.features[name] = result, replace(quantity, origin=origin)
        return converted_features

    def _convert_feature(self, feature: Aggregation | Expr) -> tuple[Aggregation | Expr, Quantity]:
        if isinstance(feature, Expr):
            term = self._convert_root(feature)
            return term.expr, term.quantity
        terms = {id(expr): self._convert_root(expr) for expr in feature.expressions()}
        if feature.against is not None:
            pair = {id(expr): terms[id(expr)] for expr in (feature.of, feature.against)}
            if needs_conversion([*pair.values()], self._current_findings):
                terms |= {key: convert_to_seconds(term) for key, term in pair.items()}
        inputs = [terms[id(e)].quantity for e in (feature.of, feature.against) if e is not None]
        converted = feature.map_expressions(lambda expr: terms[id(expr)].expr)
        return converted, aggregated_quantity(feature.kind, inputs)

    def _convert_root(self, expr: Expr) -> Term:
        term = self._convert_term(expr)
        if self._is_legacy:
            check_legacy_powers(expr, self._convert_term)
        elif term.quantity.needs_unit and term.quantity.power < 0:
            self._current_findings.warn(
                Finding("unit-mismatch", "is a rate per microsecond", RATE_HINT)
            )
        check_dates(term.expr, self._origins, self._current_findings)
        check_positions(term.expr, self._origins, self._current_findings)
        return term

    def _convert_term(self, expr: Expr) -> Term:
        if isinstance(expr, DurationLit) and expr.as_power is not None and not self._is_legacy:
            expr = expr.as_power
        if not isinstance(expr, Call):
            return Term(expr, self._leaf_quantity(expr))
        self._warn_about_untyped_columns(expr)
        expr = convert_key_cast(expr, self._origins)
        if unit_of(expr.op) is Unit.PRODUCT:
            if not self._is_legacy:
                return convert_by_ratios(expr, self._convert_term, self._current_findings)
            return ProductConverter(self._convert_term, self._current_findings).convert(expr)
        terms = [self._convert_term(arg) for arg in expr.args]
        if expr.op in ("add", "sub") and any(term.kind is Kind.TIME for term in terms):
            return add_to_time(expr, *terms)
        terms, quantity = self._convert_args(expr, terms)
        unconverted_expr = None
        if quantity.kind is Kind.RATIO:
            ratios = [term for term in terms if term.kind is Kind.RATIO]
            if all(term.unconverted for term in ratios):
                args = [term.unconverted or term if term in ratios else term for term in terms]
                unconverted_expr = Term(with_args(expr, args), UNKNOWN)
        return Term(with_args(expr, terms), quantity, unconverted_expr)

    def _convert_args(self, call: Call, terms: list[Term]) -> tuple[list[Term], Quantity]:
        """Returns a call's arguments in matching units, and the quantity of its result."""
        if call.op in ("get", "contains") and convert_lookup(
            call, terms, self._origins, self._current_findings
        ):
            return terms, terms[0].quantity if call.op == "get" else COUNT
        if call.op == PYTHON_OP:
            for term in terms:
                self._current_findings.check_plain_argument(spec_of(call).name, term)
            result = next(each for each in spec_of(call).results if each.name == call.params[1])
            return terms, TIME if "time" in result.dtype else UNKNOWN
        unit = unit_of(call.op)
        if unit is Unit.SEARCH and len(terms) > 1:
            unit = Unit.COMPARE
        if unit in (Unit.PLAIN, Unit.POWER):
            self._current_findings.check_plain_argument(call.op, terms[-1])
        if unit is Unit.POWER and constant_value(call.args[1]) is None:
            self._current_findings.check_plain_argument(call.op, terms[0])
        if unit is Unit.DOT:
            if not self._is_legacy and all(term.quantity.has_unit for term in terms):
                if needs_conversion(terms, self._current_findings):
                    raise unit_mismatch_error(terms)
                return terms, product_quantity(terms[0].quantity, terms[1].quantity, 1)
            return terms, _dot_product_quantity(*terms)
        if unit not in (Unit.SHARE, Unit.CHOOSE, Unit.COMPARE):
            return terms, _result_quantity(call, terms[0].quantity)
        if not _is_rounding(call):
            self._current_findings.check_plain_numbers(terms)
        if unit is Unit.CHOOSE:
            branches, quantity = unify_units(terms[1:], self._current_findings)
            return [terms[0], *branches], quantity
        if unit is Unit.SHARE:
            return unify_units(terms, self._current_findings)
        terms, quantity = unify_units(terms, self._current_findings)
        if call.op in _ORDERING_OPS and quantity == SECONDS:
            for term in terms:
                check_threshold(term.expr)
        return terms, COUNT

    def _warn_about_untyped_columns(self, call: Call) -> None:
        """Warns if a duration is combined with an untyped column that cannot be a timestamp."""
        if call.op in ("add", "sub", "mul"):
            return
        columns = [Term(a, self._leaf_quantity(a)) for a in call.args if isinstance(a, Col)]
        untyped_columns = [column for column in columns if column.kind is Kind.PENDING]
        if untyped_columns and any(
            isinstance(arg, DurationLit) and arg.unit == 1 for arg in call.args
        ):
            self._current_findings.warn_of_unclear_unit(untyped_columns)

    def _leaf_quantity(self, expr: Expr) -> Quantity:
        if is_rate_constant(expr):
            self._current_findings.warn(
                Finding(
                    "unit-mismatch",
                    "divides a constant by a duration, or multiplies two durations. Its values "
                    "are wrong unless the other operands are in microseconds",
                    RATE_HINT,
                    severity="error",
                )
            )
            return UNKNOWN
        if isinstance(expr, DurationLit):
            self._current_findings.check_duration(expr)
            return Quantity(Kind.LENGTH, expr.unit, is_duration=True)
        if isinstance(expr, Lit):
            return TIME if expr.dtype == "time" else CONSTANT
        if isinstance(expr, Ref):
            return self.features.get(expr.name, PENDING)
        if not isinstance(expr, Col) or "time" in self._columns.get(expr.name, ""):
            return TIME
        if expr.name not in self._columns and not has_microsecond_suffix(expr.name):
            return PENDING  # type checking reports the name
        implied_quantity = MICROSECONDS if has_microsecond_suffix(expr.name) else UNKNOWN
        return self._column_quantities.get(expr.name, implied_quantity)


def _multiplies_by_duration(feature: Aggregation | Expr, quantity: Quantity) -> bool:
    """Checks whether a feature's last operation multiplies a time interval by a duration."""
    if isinstance(feature, Aggregation) and feature.kind in ("variance", "cov"):
        return False
    value = feature.of if isinstance(feature, Aggregation) else feature
    factors = value.args if isinstance(value, Call) and value.op == "mul" else ()
    return quantity.power == 2 and any(isinstance(factor, DurationLit) for factor in factors)


def _is_rounding(call: Call) -> bool:
    """Whether the call adds 0.5 to round a duration before it is added to a time."""
    return call.op == "add" and constant_value(call.args[1]) == 0.5


def _dot_product_quantity(a: Term, b: Term) -> Quantity:
    """Infers a dot product's unit. A weighted sum of durations has the durations' unit."""
    quantities = [term.quantity for term in (a, b) if term.quantity.has_unit]
    if Kind.PENDING in (a.kind, b.kind):
        return PENDING
    if len(quantities) == 2 and quantities[0] == quantities[1]:
        return raise_to_power(quantities[0], 2)
    return quantities[0] if len(quantities) == 1 else UNKNOWN


def _result_quantity(call: Call, argument: Quantity) -> Quantity:
    """Infers the result unit of an operation whose arguments need no conversion."""
    if call.op in CAST_OPS and scalar_target(call) == "bool" and argument.has_unit:
        return COUNT
    if call.op in CAST_OPS and scalar_target(call) == "time":
        return TIME
    if call.op in CAST_OPS and argument.kind is Kind.TIME:
        return MICROSECONDS if scalar_target(call) == "int" else UNKNOWN
    unit = unit_of(call.op)
    if unit in (Unit.ROOT, Unit.SQUARE, Unit.POWER):
        exponent = {Unit.ROOT: 0.5, Unit.SQUARE: 2}.get(unit) or constant_value(call.args[1]) or 0
        return PENDING if argument.kind is Kind.PENDING else raise_to_power(argument, exponent)
    if unit in (Unit.KEEP, Unit.CAST):
        return argument
    return {Unit.COUNT: COUNT, Unit.TIME: TIME}.get(unit, UNKNOWN)
