"""Evaluates segments by features outside the model's service, which only the test rows need."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import BadInput
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset
from tondo.training.evaluation_page.numbers import measure_segments
from tondo.training.evaluation_page.results import PageMeasurements
from tondo.training.gates.comparison import FeatureJoiner, predict_test_rows
from tondo.training.package import Package
from tondo.training.package.arrays import Ints
from tondo.training.scoring.evaluation import Evaluation, segment_metrics
from tondo.training.scoring.paired import with_entities
from tondo.training.scoring.segments import external_segments, segment_rows


def join_segments(
    model: CanvasModel, dataset: Dataset, plan: ServicePlan | None, join: FeatureJoiner | None
) -> dict[str, Ints]:
    """Joins the features of ``plan`` to the test rows, and returns the segments that need them."""
    if not (segments := external_segments(model, dataset.plan)):
        return {}
    if plan is None or join is None:
        raise BadInput(
            f"segment {next(iter(segments))!r} reads a feature that is not in {model.service!r}",
            "Add the feature to the service, and exclude it from the model with without=.",
        )
    rows, outputs = dataset.test.table, {output.column for output in dataset.plan.outputs}
    features = join(plan, rows.select([name for name in rows.column_names if name not in outputs]))
    for output in plan.outputs:
        rows = rows.append_column(output.column, features.column(output.column))
    combined_plan = replace(
        plan,
        views=(*dataset.plan.views, *plan.views),
        requests=(*dataset.plan.requests, *plan.requests),
        outputs=(*dataset.plan.outputs, *plan.outputs),
    )
    return segment_rows(replace(model, segments=segments), combined_plan, rows)


def with_segments(
    model: CanvasModel,
    dataset: Dataset,
    package: Package,
    segments: Mapping[str, Ints],
    evaluation: Evaluation,
    measurements: PageMeasurements,
) -> tuple[Evaluation, PageMeasurements]:
    """Returns the evaluation and the page's measurements, extended by more segments."""
    rows = with_entities(model, dataset.test.table, predict_test_rows(dataset, package))
    metrics = segment_metrics(rows, dataset.answer, segments, model.declared_metrics)
    sizes = measure_segments(rows, dataset.answer, segments, model.metric)
    return (
        replace(evaluation, metrics=(*evaluation.metrics, *metrics)),
        {**measurements, "segments": measurements["segments"] | sizes},
    )
