"""Detects unknown column and service names in models and monitors before they fail a run."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING

from tondo.app.catalog.definitions import build_library
from tondo.app.catalog.resources import Resource
from tondo.app.errors import DefinitionError, TondoError
from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.findings import Finding
from tondo.features.language.derivation import error_context
from tondo.features.language.expressions import Col, Ref, walk
from tondo.features.values.naming import did_you_mean
from tondo.training.definition.partitions import with_partition_output

if TYPE_CHECKING:
    from tondo.training.canvas import CanvasModel, Spine


def check_model_names(
    models: Sequence[CanvasModel], resources: Sequence[Resource]
) -> list[Finding]:
    """Raises DefinitionError if a model's label or columns read a name that is not declared.

    Returns warnings for other unknown names. Skips models whose features cannot be resolved.
    """
    plans, warnings = dict[str, ServicePlan](), list[Finding]()
    try:
        library = build_library(resources) if models else Library()
    except TondoError:  # definitions may depend on tables or on other projects
        return []
    for service in {model.service for model in models}:
        with suppress(TondoError):
            plans[service] = resolve(library, service)
    services = [resource.name for resource in resources if resource.kind == "FeatureService"]
    for model in models:
        warnings += _baseline_warnings(model, services)
        if (plan := plans.get(model.service)) is None:
            continue
        with_partition_output(model, plan)
        for finding in _unknown_inputs(model, plan, library):
            raise DefinitionError(f"ModelFamily/{model.family}: {finding.message}", finding.hint)
        monitors = [
            r for r in resources if r.kind == "Monitor" and r.spec["family"] == model.family
        ]
        with suppress(TondoError):
            warnings.extend(_column_warnings(model, plan, monitors, library))
    return warnings


def _unknown_inputs(model: CanvasModel, plan: ServicePlan, library: Library) -> Iterator[Finding]:
    if columns := _spine_columns(model, library, plan):
        names = [name for label in model.spine.column_labels().values() for name in label.names()]
        unknown_names = [name for name in names if name not in (ARRIVAL_COLUMN, *columns)]
        yield from _unmatched_warnings("label", unknown_names, columns)
    if model.prepare or model.candidates:  # they can add columns of their own
        return
    outputs = [output.column for output in plan.outputs]
    for name, expr in (model.columns or {}).items():
        if name not in model.left_out:
            refs = [each.name for each in walk(expr) if isinstance(each, Col | Ref)]
            unknown_refs = [each for each in refs if each.replace(":", "__") not in outputs]
            yield from _unmatched_warnings(f"column {name!r}", unknown_refs, outputs)


def _baseline_warnings(model: CanvasModel, services: Sequence[str]) -> Iterator[Finding]:
    # Other names are lists of features, or belong to another project.
    for name in filter(str.isidentifier, model.baselines if model.service in services else ()):
        if name not in services:
            yield Finding(
                "unknown-name",
                f"ModelFamily/{model.family}: baseline {name!r} is not a feature service in "
                "this project",
                did_you_mean(name, services, "services"),
                subject=f"ModelFamily/{model.family}",
            )


def _column_warnings(
    model: CanvasModel, plan: ServicePlan, monitors: Sequence[Resource], library: Library
) -> Iterator[Finding]:
    address = f"ModelFamily/{model.family}"
    outputs = [output.column for output in plan.outputs]
    yield from _unmatched_warnings(
        f"{address}: without", model.without, [*(model.columns or outputs)]
    )
    yield from _delay_warnings(model, plan, library)
    spine_columns = _spine_columns(model, library, plan)
    if spine_columns:
        yield from _spine_warnings(address, model.spine, spine_columns)
        yield from _unmatched_warnings(f"{address}: segments", model.segment_columns, spine_columns)
        yield from _unmatched_warnings(f"{address}: naive", model.naive_columns, spine_columns)
    for monitor in monitors:
        patterns = [name.partition("[")[0] for name in monitor.spec["columns"]]
        monitor_columns = [*outputs, *(model.columns or ()), "score"]
        yield from _unmatched_warnings(f"{monitor.address}: columns", patterns, monitor_columns)
        if spine_columns and (segment := monitor.spec["segment"]):
            yield from _unmatched_warnings(
                f"{monitor.address}: segment", [segment], [*spine_columns, *outputs]
            )


def _delay_warnings(model: CanvasModel, plan: ServicePlan, library: Library) -> Iterator[Finding]:
    from tondo.training.definition.spine_checks import (
        check_spine_inputs,
        row_source,
        spine_warnings,
    )

    try:
        if model.candidates:
            from tondo.training.candidates.resolution import resolve_candidates

            with error_context(model.family):
                resolve_candidates(model.candidates, plan)
        check_spine_inputs(model, [plan], row_source(model.spine, library.sources()))
    except DefinitionError as error:
        yield Finding("unknown-name", f"ModelFamily/{error.what}", error.hint, subject=model.family)
    yield from (
        each.about(model.family, f"ModelFamily/{model.family}: ")
        for each in spine_warnings(model, [plan], row_source(model.spine, library.sources()))
    )


def _spine_warnings(address: str, spine: Spine, columns: Sequence[str]) -> Iterator[Finding]:
    fields = {
        "label": [name for label in spine.window_labels().values() for name in label.row_columns],
        "label_known_at": [spine.label_known_at],
        "where": () if spine.where is None else spine.where.names(),
        "weight": spine.weight_columns,
        "time": [spine.time] if spine.every is None else [],
        "group": [spine.group],
        "served": [spine.served],
    }
    for field, names in fields.items():
        unknown_names = [name for name in names if name not in ("", ARRIVAL_COLUMN, *columns)]
        yield from _unmatched_warnings(f"{address}: {field}", unknown_names, columns)


def _spine_columns(model: CanvasModel, library: Library, plan: ServicePlan) -> list[str]:
    """Returns the columns of a model's spine, or an empty list if its schema is undeclared."""
    definitions = (model.spine.table, *library.definitions())
    sources = [d for d in definitions if isinstance(d, Source) and d.table == model.spine.place]
    if not sources or not all(source.schema for source in sources):
        return []
    return [*(name for source in sources for name in source.columns), *plan.key_columns, "label"]


def _unmatched_warnings(
    field: str, patterns: Sequence[str], columns: Sequence[str]
) -> Iterator[Finding]:
    for pattern in patterns:
        if not any(fnmatchcase(column, pattern.replace(":", "__")) for column in columns):
            hint = did_you_mean(
                pattern, [name.replace("__", ":", 1) for name in columns], "columns"
            )
            yield Finding(
                "unknown-name",
                f"{field} references {pattern!r}, which matches no declared column",
                hint,
                subject=pattern,
            )
