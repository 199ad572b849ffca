"""Builds compressed variants of a model, benchmarks them and selects the cheapest."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.training import steps
from tondo.training.canvas import CanvasModel
from tondo.training.compression.distillation import build_student, distillation_blocker
from tondo.training.dataset import Dataset, Split
from tondo.training.definition.gpus import without_train_resources
from tondo.training.definition.metrics import AnyMetric
from tondo.training.evaluation_page.importance import permutation_importances
from tondo.training.package import Package
from tondo.training.package.contributions import column_slices, feature_names
from tondo.training.package.memory import profile_package
from tondo.training.package.runtimes import FILES
from tondo.training.progress import Progress
from tondo.training.scoring.evaluation import outcomes
from tondo.training.scoring.metrics import measure
from tondo.training.scoring.paired import metric_improvement
from tondo.training.steps import RunContext
from tondo.training.trainers.port import FittedModel

ORIGINAL, PRUNED, STUDENT, INT8 = "original", "pruned", "student", "int8"
_PRUNING_BUDGET = 0.5
"""The fraction of the allowed loss that pruning may use, leaving a margin for the test rows."""
_BENCHMARK_PASSES = 5
_TIE_RATIO = 1.1
"""Latencies within this ratio count as a tie."""
BuiltModel = tuple[CanvasModel, Package]
"""A model whose train step returns the already fitted result, and its package."""


@dataclass(frozen=True, slots=True, eq=False)
class Variant:
    """A model variant and its measurements.

    ``value`` is the primary metric on the test set, and ``loss`` is its degradation relative to
    the original model. ``profile`` contains the latency and size measurements.
    """

    name: str
    model: CanvasModel
    columns: int
    value: float
    loss: float
    profile: Mapping[str, float]


def build_variants(
    context: RunContext,
    version: int,
    package: Package,
    max_loss: float,
    served_rows: pa.Table | None = None,
) -> tuple[list[Variant], dict[str, str]]:
    """Returns the original and its variants, plus the reason for each skipped variant.

    ``context`` belongs to the run that produced ``package``. ``max_loss`` is how much worse the
    primary metric may get. A student also trains on ``served_rows`` rows, which need no labels.
    """
    model, skip_reasons = context.model, dict[str, str]()
    dataset = (model.prepare or steps.prepare)(context)
    teacher, package = package, package.held_out()  # a refit has learned the test rows
    models = {ORIGINAL: (model, package)}
    if pruned_model := _prune(context, package, dataset.validate, max_loss * _PRUNING_BUDGET):
        models[PRUNED] = pruned_model
    else:
        skip_reasons[PRUNED] = "every column is needed"
    if reason := distillation_blocker(package):
        skip_reasons[STUDENT] = reason
    else:
        student_model = build_student(
            pruned_model[0] if pruned_model else model, version, teacher, served_rows
        )
        models[STUDENT] = _build_variant(context, student_model, STUDENT)
    if package.manifest.framework == "torch":
        try:
            models[INT8] = _build_int8(context, *(pruned_model or (model, package)))
        except BadInput as error:
            skip_reasons[INT8] = error.what
    return _measure_variants(models, dataset.test), skip_reasons


def select_variant(variants: Sequence[Variant], max_loss: float) -> tuple[Variant, str]:
    """Returns the fastest variant within ``max_loss``, and the reason for the choice.

    Ties go to the fewest columns, then to the smallest package. The original must be listed first,
    and wins if no variant is cheaper.
    """
    eligible_variants = [variant for variant in variants if variant.loss <= max_loss]
    min_latency_us = min(variant.profile["row_us"] for variant in eligible_variants)
    tied_variants = [
        variant
        for variant in eligible_variants
        if variant.profile["row_us"] <= min_latency_us * _TIE_RATIO
    ]
    best_variant = min(
        tied_variants, key=lambda variant: (variant.columns, variant.profile["package_bytes"])
    )
    limit_text = f"within {max_loss:.3g} of the original's {best_variant.model.metric}"
    if best_variant.name != ORIGINAL:
        return best_variant, f"{best_variant.name} is the cheapest variant {limit_text}"
    if len(eligible_variants) == 1:
        return best_variant, f"keeping the original: no variant is {limit_text}"
    return best_variant, f"keeping the original: no variant {limit_text} is cheaper"


def _measure_variants(models: Mapping[str, BuiltModel], test_split: Split) -> list[Variant]:
    """Measures the models in interleaved passes, to even out noise from other processes."""
    packages = [package for _, package in models.values()]
    passes = [[profile_package(package) for package in packages] for _ in range(_BENCHMARK_PASSES)]
    values = [_primary_metric(model, package, test_split) for model, package in models.values()]
    return [
        Variant(
            name=name,
            model=model,
            columns=len(package.manifest.columns),
            value=value,
            loss=metric_improvement(model.metric, values[0], value),
            profile={key: min(profile[key] for profile in profiles) for key in profiles[0]},
        )
        for (name, (model, package)), value, profiles in zip(
            models.items(), values, zip(*passes, strict=True), strict=True
        )
    ]


def _prune(
    context: RunContext, package: Package, validation_split: Split, max_loss: float
) -> BuiltModel | None:
    """Binary-searches for the fewest columns that degrade the metric by at most ``max_loss``."""
    model = context.model
    baseline = _primary_metric(model, package, validation_split)
    names, best_variant = _columns_by_importance(model.metric, package, validation_split), None
    safe_count, unsafe_count = 0, len(names)
    while unsafe_count - safe_count > 1:
        count = (safe_count + unsafe_count) // 2
        candidate = replace(model, without=(*model.without, *names[:count]), start_from="")
        variant = _build_variant(context, candidate, f"without {count} columns")
        if (
            metric_improvement(
                model.metric, baseline, _primary_metric(model, variant[1], validation_split)
            )
            <= max_loss
        ):
            safe_count, best_variant = count, variant
        else:
            unsafe_count = count
    return best_variant


def _columns_by_importance(metric: AnyMetric, package: Package, split: Split) -> list[str]:
    """Returns the column names in ascending order of permutation importance.

    The list is empty if importance cannot be measured or there is only one column.
    """
    if len(package.manifest.columns) < 2:
        return []
    runtime, matrix = package.open_runtime(), package.prepare_table(split.table)
    losses = permutation_importances(
        package.manifest.answer,
        runtime,
        matrix,
        outcomes(split, runtime.predict(matrix)),
        metric,
        column_slices(package),
    )
    pairs = zip(losses, feature_names(package), strict=True)
    ranked_columns = sorted((loss, name) for loss, name in pairs if loss is not None)
    return [name for _, name in ranked_columns] if len(ranked_columns) == len(losses) else []


def _build_int8(context: RunContext, model: CanvasModel, package: Package) -> BuiltModel:
    """Quantizes a package's network to 8-bit weights, without retraining."""
    from tondo.training.trainers.networks import quantize_network

    manifest, content = package.manifest, (package.path / FILES["torch"]).read_bytes()
    quantized_model = quantize_network(
        FittedModel(content, 0, {}, 0.0, manifest.framework, manifest.framework_version)
    )
    parameters = {**model.parameters, "int8": True}
    if model.refits_all:  # the refit needs the best epoch, which only training can tell
        int8_model = replace(model, parameters=parameters, train=context.model.train)
        return _build_variant(context, int8_model, INT8)
    int8_model = replace(
        without_train_resources(model),
        parameters=parameters,
        train=lambda context, dataset: quantized_model,
    )
    return _build_variant(context, int8_model, INT8)


def _build_variant(context: RunContext, model: CanvasModel, name: str) -> BuiltModel:
    context.report(Progress(name))
    suffix = name.replace(" ", "-")
    run_id, folder = f"{context.run_id}-{suffix}", context.folder / suffix
    variant_context = replace(context, model=model, folder=folder, run_id=run_id)
    dataset = (model.prepare or steps.prepare)(variant_context)
    fitted_model = (model.train or steps.train)(variant_context, dataset)
    package = (model.assemble or steps.assemble)(variant_context, dataset, fitted_model)

    def train(context: RunContext, dataset: Dataset) -> FittedModel:
        if context.frame.is_refit:
            return (model.train or steps.train)(context, dataset)
        return fitted_model

    return replace(without_train_resources(model), train=train), package


def _primary_metric(model: CanvasModel, package: Package, split: Split) -> float:
    output_spec, metric = package.manifest.answer, model.metric
    scores = package.open_runtime().predict(package.prepare_table(split.table))
    value = measure(metric, outcomes(split, scores), output_spec)
    if value is None:
        raise BadInput(f"{metric} cannot be measured: all labels belong to the same class")
    return value
