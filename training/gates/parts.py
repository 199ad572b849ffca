"""Compares a candidate with the champion in each segment, and on each output."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

import numpy as np
import pyarrow as pa

from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.number_text import format_score
from tondo.training.canvas import CanvasModel
from tondo.training.definition.kinds import OUTPUT_KINDS
from tondo.training.definition.metrics import AnyMetric
from tondo.training.package.arrays import Ints
from tondo.training.scoring.jackknife import Predictions, jackknife, margin_of_error
from tondo.training.scoring.metrics import (
    has_output_values,
    is_defined_for,
    measured_output,
    output_label,
    segment_members,
    segment_outcomes,
)
from tondo.training.scoring.paired import chance_loss, metric_improvement

_DEFAULT_LEVEL = 0.01
"""How often any of the parts of an equally good version may look worse by chance."""
_MIN_ROWS = 30
_MIN_CLASS_ROWS = 10
"""With fewer rows of a class, the jackknife underestimates how much a metric varies."""


@dataclass(frozen=True, slots=True, eq=False)
class _Part:
    """Both models' predictions for a segment or an output. ``rows`` are indexes of test rows."""

    description: str
    metric: AnyMetric
    tolerance: float
    candidate: Predictions
    champion: Predictions
    rows: Ints


def worse_part(
    model: CanvasModel,
    table: pa.Table,
    rows: Ints,
    candidate: Predictions,
    champion: Predictions,
    segments: Mapping[str, Ints],
) -> str:
    """Returns why ``each_segment`` or ``each_output`` holds the candidate, or "".

    The predictions are for the ``rows`` of the test ``table``, and ``segments`` are indexes into
    that table. A part fails if its loss exceeds its tolerance plus ``chance_loss``. The tests share
    the significance level (Bonferroni), so that many parts fail by chance no more often than one.
    """
    parts = [
        *_segment_parts(model, rows, candidate, champion, segments),
        *_output_parts(model, rows, candidate, champion),
    ]
    level = (model.gates.significance or _DEFAULT_LEVEL) / max(len(parts), 1)
    problems = [problem for part in parts if (problem := _check_part(model, table, part, level))]
    if len(problems) > 1:
        return f"{problems[0]}; so are {len(problems) - 1:,} more of {len(parts):,} comparisons"
    return "".join(problems)


def _segment_parts(
    model: CanvasModel,
    rows: Ints,
    candidate: Predictions,
    champion: Predictions,
    segments: Mapping[str, Ints],
) -> Iterator[_Part]:
    if (tolerance := model.gates.each_segment) is None:
        return
    for name, members in segments.items():
        positions = np.searchsorted(rows, members)
        indexes = positions[np.append(rows, -1)[positions] == members]
        if len(indexes) < _MIN_ROWS:
            continue
        new, old = (
            replace(each, outcomes=segment_outcomes(each.outcomes, each.answer, indexes))
            for each in (candidate, champion)
        )
        if not _has_rare_outcome(new):
            used_rows = rows[segment_members(candidate.outcomes, candidate.answer, indexes)]
            yield _Part(f"in the segment {name!r}", model.metric, tolerance, new, old, used_rows)


def _has_rare_outcome(predictions: Predictions) -> bool:
    """Whether a few rows are the only ones of their kind, and so decide the metric."""
    rows, answer = measured_output(predictions.outcomes, predictions.answer, predictions.output)
    label, kind = rows.label, answer.kind
    if kind == "ranking":
        return bool(np.count_nonzero(label) < _MIN_CLASS_ROWS)
    if kind not in ("probability", "classes"):
        return False
    return bool(len(label) - np.unique(label, return_counts=True)[1].max() < _MIN_CLASS_ROWS)


def _output_parts(
    model: CanvasModel, rows: Ints, candidate: Predictions, champion: Predictions
) -> Iterator[_Part]:
    if (tolerance := model.gates.each_output) is None:
        return
    answer = candidate.answer
    has_values = has_output_values(model.metric, candidate.outcomes, answer)
    for index in range(len(answer.names)):
        metric, output = model.metric, answer.output(index)
        if not (has_values and is_defined_for(metric, output)):
            metric = OUTPUT_KINDS[output.kind].metrics[0]
        new, old = (replace(each, output=index) for each in (candidate, champion))
        if not _has_rare_outcome(new):
            yield _Part(f"for {output_label(answer, index)}", metric, tolerance, new, old, rows)


def _degrees_of_freedom(part: _Part, groups: Ints) -> int:
    """Satterthwaite's approximation, which is low if a few groups have most of the weight."""
    weight = part.candidate.outcomes.weight
    if weight is None:
        return len(sorted_distinct(groups)) - 1
    variances = np.bincount(groups, (weight / weight.max()) ** 2)
    return round(float(variances.sum() ** 2 / (variances**2).sum())) - 1


def _margin(part: _Part, level: float, groups: Ints) -> float:
    new, old = (jackknife(each, part.metric, groups) for each in (part.candidate, part.champion))
    if new is None or old is None or not (degrees := _degrees_of_freedom(part, groups)):
        return math.inf
    return margin_of_error((new - old).replicates[new.has_rows], level, degrees)


def _check_part(model: CanvasModel, table: pa.Table, part: _Part, level: float) -> str:
    metric, pair = part.metric, (part.candidate, part.champion)
    value, champion_value = (each.metric(metric) for each in pair)
    if value is None or champion_value is None:
        return ""
    excess = -metric_improvement(metric, value, champion_value)
    excess -= part.tolerance * abs(champion_value)
    if not excess > 0:
        return ""
    # A segment may lie within a few groups of the whole table, as a day does within time spans.
    rows = table.take(part.rows)
    if not excess > chance_loss(model, rows, partial(_margin, part, level), champion_value):
        return ""
    return (
        f"{metric} {format_score(value)} {part.description} is worse than the champion's "
        f"{format_score(champion_value)} by more than {100 * part.tolerance:g}%"
    )
