"""Computes the evaluation page's data, as JSON that later releases can still render."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Any

import numpy as np
import pyarrow.compute as pc

from tondo.features.errors import BadInput, DamagedData
from tondo.features.findings.results import with_findings
from tondo.features.offline.retrieval.splits import serialize_split
from tondo.features.values.distinct import sorted_distinct
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset, Split
from tondo.training.definition.metrics import AnyMetric, is_higher_better
from tondo.training.evaluation_page.answers import output_sections
from tondo.training.evaluation_page.importance import feature_importances
from tondo.training.evaluation_page.remarks import evaluation_warnings
from tondo.training.evaluation_page.results import (
    FeatureImportance,
    PageMeasurements,
    PageNumbers,
    SegmentSize,
)
from tondo.training.gates.promotion import Decision, Promote
from tondo.training.package import Package, Runtime
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Ints
from tondo.training.package.contributions import raw_output_unit
from tondo.training.results import NaiveScore, PartitionResults
from tondo.training.scoring.evaluation import Evaluation, outcomes
from tondo.training.scoring.jackknife import Predictions, t_quantile
from tondo.training.scoring.metrics import (
    Outcomes,
    all_metrics,
    measure,
    segment_outcomes,
)
from tondo.training.scoring.paired import (
    entity_ids,
    margin_over_days,
    resampled_entity,
    with_entities,
)
from tondo.training.scoring.retrieval import evaluation_runtime, retrieval_items
from tondo.training.scoring.segments import segment_rows
from tondo.training.trainers.port import FittedModel

FORMAT_VERSION = 1
_SAMPLE_ROWS = 2_000
_BOOTSTRAP_SAMPLES = 100
_MAX_ROWS, _MIN_ROWS, _MAX_CELLS = 5_000, 500, 50_000
"""Size limits for each bootstrap sample. The interval is then scaled to the full row count."""
_MIN_ENTITIES = 200
_Z_95 = 1.96


def measured(model: CanvasModel, dataset: Dataset, package: Package) -> PageMeasurements:
    """Measures a package's margins of error, feature importance and other page details."""
    runtime, answer = evaluation_runtime(package, retrieval_items(dataset)), dataset.answer
    splits = dataset.for_package(package).splits()
    test_outcomes = outcomes(dataset.test, runtime.predict(splits["test"].matrix))
    test_outcomes = with_entities(model, dataset.test.table, test_outcomes)
    sample_outcomes = {k: _score_sample(model, splits[k], runtime) for k in ("train", "validate")}
    metrics = all_metrics(answer, model.declared_metrics)
    segments = segment_rows(model, dataset.plan, dataset.test.table)
    result: PageMeasurements = {
        "rows": {k: len(split.label) for k, split in splits.items()},
        "periods": {k: date_range(split, model.spine.time) for k, split in splits.items()},
        "margins": {
            k: bootstrap_margins(rows, answer, metrics, of=len(splits[k].label))
            for k, rows in (sample_outcomes | {"test": test_outcomes}).items()
        },
        "resampled": list(resampled_entity(model, dataset.test.table)),
        "segments": measure_segments(test_outcomes, answer, segments, model.metric),
        "features": feature_importances(
            package, runtime, splits["test"].matrix, test_outcomes, model.metric
        ),
        "unit": raw_output_unit(package),
        "findings": [],
        **output_sections(test_outcomes, answer),
    }
    return with_findings(result, evaluation_warnings(model, dataset, package))


def build_page_data(
    model: CanvasModel,
    package: Package,
    measurements: PageMeasurements,
    evaluation: Evaluation,
    baselines: Mapping[str, Evaluation],
    champion: Mapping[str, float | None] | None,
    fitted_model: FittedModel,
    decision: Decision,
    popularity: Mapping[str, float | None] | None = None,
    notes: Collection[str] = (),
    naive: NaiveScore | None = None,
    partitions: PartitionResults | None = None,
) -> PageNumbers:
    """Combines the measurements with the training run's results into the page's data."""
    metrics = all_metrics(package.manifest.answer, model.declared_metrics)
    return {
        "format": FORMAT_VERSION,
        **measurements,
        "answer": package.manifest.answer.data(),
        "metric": str(model.metric),
        "rising": sorted(str(metric) for metric in metrics if is_higher_better(metric)),
        "promote": isinstance(decision, Promote),
        "why": decision.why,
        "metrics": [(m.name, m.split, m.segment, m.value) for m in evaluation.metrics],
        "champion": None if champion is None else dict(champion),
        "baselines": {name: baseline.numbers() for name, baseline in baselines.items()},
        "curve": {name: list(values) for name, values in fitted_model.curve.items()},
        "best_round": fitted_model.best_round,
        "popularity": dict(popularity or {}),
        "notes": list(notes),
        "naive": naive,
        "partitions": partitions,
        "layout": {
            "time": model.spine.time,
            "group": model.spine.group or "",
            "group_columns": [*model.group_columns],
            "splits": {name: serialize_split(each) for name, each in model.split.bounds().items()},
        },
    }


def check_format(page_data: PageNumbers, version: str) -> None:
    """Raises DamagedData if this release cannot read a version's page data."""
    if page_data.get("format") != FORMAT_VERSION:
        raise DamagedData(
            f"the evaluation of {version} has an unknown format",
            "Upgrade Tondo if it was created by a newer release.",
        )


def sort_by_importance(features: Collection[FeatureImportance]) -> list[FeatureImportance]:
    """Sorts features by permutation importance, then by SHAP value and gain, largest first."""
    return sorted(
        features,
        key=lambda row: [
            -(value or 0.0) for value in (row["permutation"], row["shap"], row["gain"])
        ],
    )


def _score_sample(model: CanvasModel, split: Split, runtime: Runtime) -> Outcomes:
    """Scores enough rows to estimate a margin of error. Ranking splits are used in full."""
    if split.group is not None:
        return with_entities(model, split.table, outcomes(split, runtime.predict(split.matrix)))
    step = max(1, len(split.label) // _SAMPLE_ROWS)
    rows: Any = slice(None)
    if (entities := entity_ids(model, split.table)) is None:
        rows = slice(None, None, step)
    elif (step := min(step, len(keys := sorted_distinct(entities)) // _MIN_ROWS)) > 1:
        rows = np.isin(entities, keys[::step])
    sample = Outcomes(split.label, split.label, entity=entities, weight=split.weight).take(rows)
    return sample.with_scores(runtime.predict(split.matrix[rows]))


def date_range(split: Split, time_column: str) -> list[str | None]:
    """Returns a split's first and last dates."""
    if time_column not in split.table.column_names:
        return [None, None]
    bounds = pc.min_max(split.table.column(time_column))
    return [
        None if bounds[k].as_py() is None else f"{bounds[k].as_py():%Y-%m-%d}"
        for k in ("min", "max")
    ]


def measure_segments(
    rows: Outcomes, answer: Answer, segments: Mapping[str, Ints], metric: AnyMetric
) -> dict[str, SegmentSize]:
    """Returns each segment's row count, and the margin of error of one metric."""
    return {
        name: {
            "rows": len(indexes),
            "margin": bootstrap_margins(
                segment_outcomes(rows, answer, indexes), answer, [metric]
            ).get(str(metric)),
        }
        for name, indexes in segments.items()
    }


def bootstrap_margins(
    rows: Outcomes, answer: Answer, metrics: Collection[AnyMetric] = (), of: int = 0
) -> dict[str, float | None]:
    """Returns each metric's 95% margin of error, by bootstrapping with a fixed seed.

    Entities and ranking groups are resampled as units. If ``rows`` is a sample, ``of`` is the total
    row count. The margin is None if the metric is undefined, or if all rows have the same entity.
    """
    share = len(rows.label) / (of or len(rows.label))
    if rows.rank is not None and rows.label.any():  # the other rows are not read, and are most
        rows = rows.take(rows.label > 0)
    resample, fraction = _row_sampler(rows, np.random.default_rng(0))
    fraction *= share
    metrics = metrics or all_metrics(answer, ())
    if (factor := _margin_factor(rows)) is None:
        return dict.fromkeys(map(str, metrics))
    samples = [resample() for _ in range(_BOOTSTRAP_SAMPLES)] if metrics else []
    widths: dict[str, float | None] = {}
    for metric in metrics:
        name, values = str(metric), [measure(metric, sample, answer) for sample in samples]
        estimates = [value for value in values if value is not None]
        is_finite = bool(estimates) and np.isfinite(estimates).all()
        widths[name] = float(np.std(estimates) * np.sqrt(fraction) * factor) if is_finite else None
    return widths


def paired_difference(
    a: Outcomes, b: Outcomes, answer: Answer, metric: AnyMetric, times: Ints | None = None
) -> tuple[float, float]:
    """Returns the metric difference ``b - a`` and its 95% margin of error.

    The bootstrap is paired, because a row that is hard for one model is hard for both. With the
    rows' ``times``, the margin is at least that of their days.
    """
    (draw_a, fraction), (draw_b, _) = (
        _row_sampler(rows, np.random.default_rng(0)) for rows in (a, b)
    )
    pairs = [
        (measure(metric, draw_a(), answer), measure(metric, draw_b(), answer))
        for _ in range(_BOOTSTRAP_SAMPLES)
    ]
    deltas = [
        value_b - value_a
        for value_a, value_b in pairs
        if value_a is not None and value_b is not None
    ]
    full_scores = measure(metric, a, answer), measure(metric, b, answer)
    factor = _margin_factor(a)
    if full_scores[0] is None or full_scores[1] is None or not deltas or factor is None:
        raise BadInput(f"{metric} cannot be measured on these rows", "Use different rows.")
    margin = float(np.std(deltas) * np.sqrt(fraction) * factor)
    if times is not None:
        first, second = Predictions(a, answer), Predictions(b, answer)
        margin = max(margin, margin_over_days(first, second, metric, times))
    return full_scores[1] - full_scores[0], margin


def _margin_factor(rows: Outcomes) -> float | None:
    """Returns the 95% margin in bootstrap standard errors, which is wider for few entities."""
    if rows.entity is None:
        return _Z_95
    count = len(sorted_distinct(rows.entity))
    return t_quantile(0.975, count - 1) * (count / (count - 1)) ** 0.5 if count > 1 else None


def _row_sampler(rows: Outcomes, rng: np.random.Generator) -> tuple[Callable[[], Outcomes], float]:
    """Returns a function that samples rows with replacement, and the fraction it samples."""
    if rows.entity is not None:
        return _entity_sampler(rows, rows.entity, rng)
    if rows.group is not None:
        return _group_sampler(rows, rows.group, rng)
    count = len(rows.label)
    size = min(count, max(_MIN_ROWS, min(_MAX_ROWS, _MAX_CELLS // rows.parts.shape[1])))
    return lambda: rows.take(rng.integers(0, count, size)), size / count


def _group_sampler(
    rows: Outcomes, group: Ints, rng: np.random.Generator
) -> tuple[Callable[[], Outcomes], float]:
    _, group_index, sizes = np.unique(group, return_inverse=True, return_counts=True)
    members = np.split(np.argsort(group_index, kind="stable"), np.cumsum(sizes)[:-1])
    size = min(len(members), _MIN_ROWS)

    def draw() -> Outcomes:
        group_indexes = rng.integers(0, len(members), size)
        index = np.concatenate([members[k] for k in group_indexes])
        group_ids = np.repeat(np.arange(size), sizes[group_indexes])
        return replace(rows.take(index), group=group_ids)

    return draw, size / len(members)


def _entity_sampler(
    rows: Outcomes, entity: Ints, rng: np.random.Generator
) -> tuple[Callable[[], Outcomes], float]:
    order = np.argsort(entity, kind="stable")
    _, starts, sizes = np.unique(entity[order], return_index=True, return_counts=True)
    size = min(len(sizes), max(_MIN_ENTITIES, _MAX_ROWS * len(sizes) // len(entity)))

    def draw() -> Outcomes:
        entities = rng.integers(0, len(sizes), size)
        lengths = sizes[entities]
        draws = np.repeat(np.arange(size), lengths)
        offsets = starts[entities] - (np.cumsum(lengths) - lengths)
        sample = rows.take(order[np.arange(len(draws)) + offsets[draws]])
        # The queries of an entity that is drawn twice must not merge.
        group = None if sample.group is None else sample.group * size + draws
        return replace(sample, group=group, entity=None)

    return draw, size / len(sizes)
