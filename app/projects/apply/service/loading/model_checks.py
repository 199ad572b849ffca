"""Validation that requires a model's code and therefore runs when the project is loaded."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from tondo.app.catalog.resources import Resource
from tondo.app.control.warnings.units import UnitChecker
from tondo.app.errors import BadInput, DefinitionError
from tondo.app.projects.apply.service.loading.source_lines import location_prefix
from tondo.app.projects.apply.service.training_settings import parse_training_settings
from tondo.features.definitions.mistakes.features import feature_problems
from tondo.features.definitions.sources import Source
from tondo.features.durations import SECOND, duration, is_duration
from tondo.features.findings import Finding
from tondo.features.language.units.quantities import PLAUSIBLE_TIME_RANGE
from tondo.features.values.checks import duration_hint, is_round_in_another_unit
from tondo.training.definition.metric_names import is_rising

if TYPE_CHECKING:
    from tondo.training.canvas import CanvasModel


def check_schedule(schedule: Resource, model: CanvasModel | None) -> list[Finding]:
    """Validates a schedule's training settings against its model. Raises BadInput if invalid.

    Returns a warning instead if ``model`` is None.
    """
    from tondo.training.definition.parameters import check_parameters

    prefix = f"{location_prefix(schedule, 'spec', 'settings')}{schedule.address}"
    try:
        settings = parse_training_settings(
            {name: str(v) for name, v in schedule.spec["settings"].items()}
        )
        if model is not None:
            check_parameters(model.with_settings(settings))
            return []
    except (BadInput, DefinitionError) as error:
        raise BadInput(f"{prefix}: spec.settings: {error.what}", error.hint) from None
    return [
        Finding(
            "unchecked",
            f"{prefix}: settings cannot be validated until run time, because the code for model "
            f"{schedule.spec['family']} is not in this project.",
            subject=schedule.address,
        )
    ]


def model_warnings(
    models: Sequence[CanvasModel], resources: Sequence[Resource]
) -> Iterator[Finding]:
    """Yields warnings about the models' labels, row filters, columns and options."""
    if not models:
        return
    from tondo.training.definition.spine_checks import split_warnings

    unit_checker = UnitChecker((), resources)
    sources = [each.definition for each in resources if each.kind == "Source"]
    schemas = {each.table: each.schema for each in sources if isinstance(each, Source)}
    for model in models:
        address, spine = f"ModelFamily/{model.family}", model.spine
        labels = spine.column_labels()
        expressions = {f"the label {name}".rstrip(): expr for name, expr in labels.items()}
        expressions |= {} if spine.where is None else {"where": spine.where}
        expressions |= {} if (weight := spine.weight_expression) is None else {"weight": weight}
        schema = spine.table.schema if isinstance(spine.table, Source) else schemas.get(spine.table)
        yield from unit_checker.expression_warnings(address, expressions, schema or {})
        yield from unit_checker.expression_warnings(address, model.columns or {}, {})
        for name, expr in (*expressions.items(), *(model.columns or {}).items()):
            yield from (
                each.about(address, f"{address}: {name} ") for each in feature_problems(expr)
            )
        for name, label in spine.window_labels().items():
            subject = f"the label {name}".rstrip()
            yield from (
                each.about(address, f"{address}: {subject} ")
                for each in feature_problems(label.outcome)
            )
        yield from (each.about(address, f"{address}: ") for each in split_warnings(model))
        yield from _bare_number_warnings(address, model)
        yield from (each.about(address, f"{address}: ") for each in _option_problems(model))


def _option_problems(model: CanvasModel) -> Iterator[Finding]:
    """Reports options that are out of range or ignored for the model's output kind."""
    from tondo.training.definition.naive_rules import NAIVE_KINDS

    kind, gates = model.answer_kind, model.gates
    default_levels = model.__dataclass_fields__["quantiles"].default
    if kind != "quantiles" and tuple(model.quantiles) != default_levels:
        yield Finding("ignored-option", 'quantiles= has no effect without answer="quantiles".')
    if "probability" not in (kind, *model.output_kinds) and gates.max_calibration_error is not None:
        yield Finding(
            "ignored-option",
            f"max_calibration_error= requires probabilities, but the model predicts {kind}.",
        )
    if kind not in NAIVE_KINDS and gates.naive:
        yield Finding(
            "ignored-option",
            f"naive= requires a probability or a value, but the model predicts {kind}.",
        )
    bounds = (
        bound
        for name in ("train", "validate", "test")
        for bound in _period_bounds(model.split, name)
    )
    earliest, latest = PLAUSIBLE_TIME_RANGE
    for bound in dict.fromkeys(bound for bound in bounds if type(bound) is int):
        if bound % SECOND and earliest < bound * SECOND < latest:
            yield Finding(
                "bare-duration",
                f"split bound {bound} is read as microseconds (a date in 1970)",
                "Use a datetime.",
            )
    limits = {"max_calibration_error": gates.max_calibration_error}
    if is_rising(str(model.metric)):
        limits |= {"min_primary": gates.min_primary, "max_loss": gates.max_loss}
    for name, limit in limits.items():
        if limit is not None and 1 < limit <= 100:
            yield Finding(
                "suspicious-value",
                f"{name}= must be a fraction",
                f"For {limit:g}%, use {limit / 100:g}.",
                severity="error",
            )


def _period_bounds(split: object, name: str) -> Sequence[object]:
    period = getattr(split, name, ())
    return period if isinstance(period, tuple | list) else ()


def _bare_number_warnings(address: str, model: CanvasModel) -> Iterator[Finding]:
    durations = {name: getattr(model.split, name, None) for name in ("train", "validate", "test")}
    durations |= {"half_life": model.half_life, "expires_after": model.expires_after}
    durations |= {n: getattr(model.spine, n) for n in ("every", "active_within", "label_delay")}
    for label in model.spine.window_labels().values():
        durations |= {"within": label.within, "after": label.after, "wait": label.wait}
    for name, value in durations.items():
        if not isinstance(value, int | float) or is_duration(value) or not math.isfinite(value):
            continue
        micros = int(value)
        if 0 < micros < SECOND or is_round_in_another_unit(micros):
            yield Finding(
                "bare-duration",
                f"{address}: {name} is only {duration(micros)}, because a bare number such as "
                f"{micros} means microseconds",
                duration_hint(micros),
                subject=address,
                severity="error",
            )
