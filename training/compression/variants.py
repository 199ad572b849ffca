"""Builds compressed variants of a model, benchmarks them and selects the cheapest."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.training import steps
from tondo.training.canvas import CanvasModel
from tondo.training.compression.distillation import build_student, distillation_blocker
from tondo.training.dataset import Split
from tondo.training.evaluation import outcomes
from tondo.training.evaluation_page.worth import permutation_importances
from tondo.training.metrics import HIGHER_IS_BETTER, MEASURES
from tondo.training.package import Package
from tondo.training.package.contributions import feature_names, inputs_of
from tondo.training.package.memory import profile_of
from tondo.training.package.runtimes import FILES
from tondo.training.progress import Progress
from tondo.training.steps import RunContext
from tondo.training.trainers.port import FittedModel

ORIGINAL, PRUNED, STUDENT, INT8 = "original", "pruned", "student", "int8"
_PRUNING_BUDGET = 0.5
"""The fraction of the allowed loss that pruning may use, leaving a margin for the test rows."""
_TURNS = 5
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
    served: pa.Table | None = None,
) -> tuple[list[Variant], dict[str, str]]:
    """Returns the original and its variants, plus the reason for each skipped variant.

    ``context`` belongs to the run that produced ``package``. ``max_loss`` is how much worse the
    primary metric may get. A student also trains on ``served`` rows, which need no labels.
    """
    model, reasons = context.model, dict[str, str]()
    dataset = (model.prepare or steps.prepare)(context)
    models = {ORIGINAL: (model, package)}
    if pruned := _prune(context, package, dataset.validate, max_loss * _PRUNING_BUDGET):
        models[PRUNED] = pruned
    else:
        reasons[PRUNED] = "every column is needed"
    if reason := distillation_blocker(package):
        reasons[STUDENT] = reason
    else:
        student_model = build_student(pruned[0] if pruned else model, version, package, served)
        models[STUDENT] = _build_variant(context, student_model, STUDENT)
    if package.manifest.framework == "torch":
        try:
            models[INT8] = _build_int8(context, *(pruned or (model, package)))
        except BadInput as error:
            reasons[INT8] = error.what
    return _measure_variants(models, dataset.test), reasons


def select_variant(variants: Sequence[Variant], max_loss: float) -> tuple[Variant, str]:
    """Returns the fastest variant within ``max_loss``, and the reason for the choice.

    Ties go to the fewest columns, then to the smallest package. The original must be listed first,
    and wins if no variant is cheaper.
    """
    eligible = [variant for variant in variants if variant.loss <= max_loss]
    fastest = min(variant.profile["row_us"] for variant in eligible)
    tied = [variant for variant in eligible if variant.profile["row_us"] <= fastest * _TIE_RATIO]
    best = min(tied, key=lambda variant: (variant.columns, variant.profile["package_bytes"]))
    limit = f"within {max_loss:.3g} of the original's {best.model.metric}"
    if best.name != ORIGINAL:
        return best, f"{best.name} is the cheapest variant {limit}"
    if len(eligible) == 1:
        return best, f"keeping the original: no variant is {limit}"
    return best, f"keeping the original: no variant {limit} is cheaper"


def _measure_variants(models: Mapping[str, BuiltModel], test: Split) -> list[Variant]:
    """Measures the models in interleaved passes, to even out noise from other processes."""
    packages = [package for _, package in models.values()]
    passes = [[profile_of(package) for package in packages] for _ in range(_TURNS)]
    values = [_primary_metric(package, test) for package in packages]
    return [
        Variant(
            name=name,
            model=model,
            columns=len(package.manifest.columns),
            value=value,
            loss=_metric_degradation(model.metric, values[0], value),
            profile={key: min(profile[key] for profile in profiles) for key in profiles[0]},
        )
        for (name, (model, package)), value, profiles in zip(
            models.items(), values, zip(*passes, strict=True), strict=True
        )
    ]


def _prune(
    context: RunContext, package: Package, validate: Split, max_loss: float
) -> BuiltModel | None:
    """Binary-searches for the fewest columns that degrade the metric by at most ``max_loss``."""
    model, baseline = context.model, _primary_metric(package, validate)
    names, best = _columns_by_importance(package, validate), None
    safe_count, unsafe_count = 0, len(names)
    while unsafe_count - safe_count > 1:
        count = (safe_count + unsafe_count) // 2
        candidate = replace(model, without=(*model.without, *names[:count]))
        variant = _build_variant(context, candidate, f"without {count} columns")
        if (
            _metric_degradation(model.metric, baseline, _primary_metric(variant[1], validate))
            <= max_loss
        ):
            safe_count, best = count, variant
        else:
            unsafe_count = count
    return best


def _columns_by_importance(package: Package, split: Split) -> list[str]:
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
        package.manifest.primary_metric,
        inputs_of(package),
    )
    pairs = zip(losses, feature_names(package), strict=True)
    order = sorted((loss, name) for loss, name in pairs if loss is not None)
    return [name for _, name in order] if len(order) == len(losses) else []


def _build_int8(context: RunContext, model: CanvasModel, package: Package) -> BuiltModel:
    """Quantizes a package's network to 8-bit weights, without retraining."""
    from tondo.training.trainers.networks import quantize_network

    manifest, content = package.manifest, (package.path / FILES["torch"]).read_bytes()
    fitted = quantize_network(
        FittedModel(content, 0, {}, 0.0, manifest.framework, manifest.framework_version)
    )
    parameters = {**model.parameters, "int8": True}
    int8 = replace(model, parameters=parameters, train=lambda context, dataset: fitted)
    return _build_variant(context, int8, INT8)


def _build_variant(context: RunContext, model: CanvasModel, name: str) -> BuiltModel:
    context.report(Progress(name))
    suffix = name.replace(" ", "-")
    run, folder = f"{context.run_id}-{suffix}", context.folder / suffix
    variant_context = replace(context, model=model, folder=folder, run_id=run)
    dataset = (model.prepare or steps.prepare)(variant_context)
    fitted = (model.train or steps.train)(variant_context, dataset)
    package = (model.assemble or steps.assemble)(variant_context, dataset, fitted)
    return replace(model, train=lambda context, dataset: fitted), package


def _primary_metric(package: Package, split: Split) -> float:
    answer, metric = package.manifest.answer, package.manifest.primary_metric
    score = package.open_runtime().predict(package.prepare_table(split.table))
    value = MEASURES[answer.kind][metric](outcomes(split, score), answer)
    if value is None:
        raise BadInput(f"{metric} cannot be measured: all labels belong to the same class")
    return value


def _metric_degradation(metric: str, before: float, after: float) -> float:
    return before - after if metric in HIGHER_IS_BETTER else after - before
