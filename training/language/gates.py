"""Measures fine-tuned models, and decides whether one may become the champion."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import NormalDist

import numpy as np

from tondo.features.values.number_text import format_score
from tondo.training.canvas import CanvasModel
from tondo.training.definition.metrics import is_higher_better
from tondo.training.gates.promotion import Decision, Hold, Promote, decide
from tondo.training.package.arrays import Floats, Ints

METRICS = ("logloss", "exact_match")


@dataclass(frozen=True, slots=True, eq=False)
class Outcomes:
    """How one model did on each test row.

    Attributes:
        losses: The negative log-likelihood of the expected answer.
        tokens: That answer's tokens. All models get the candidate's count, which makes their
            losses comparable even if their tokenizers differ.
        matches: 1 if the written answer is the expected one, 0 if not, NaN if none was written.
        units: Rows with the same number depend on each other, such as those of one customer.
    """

    losses: Floats
    tokens: Floats
    matches: Floats
    units: Ints

    def take(self, rows: Sequence[int]) -> Outcomes:
        """Returns the outcomes of some rows."""
        index = np.asarray(rows, np.int64)
        return Outcomes(
            self.losses[index], self.tokens[index], self.matches[index], self.units[index]
        )

    def terms(self, metric: str) -> tuple[Floats, Floats]:
        """Returns each row's share of the metric's numerator, and of its denominator."""
        if metric == "logloss":
            return self.losses, self.tokens
        return np.nan_to_num(self.matches), 1.0 - np.isnan(self.matches)

    def metrics(self) -> dict[str, float | None]:
        """Returns the loss per token of the answers, and the fraction that match."""
        sums = {name: [float(part.sum()) for part in self.terms(name)] for name in METRICS}
        return {name: total / count if count else None for name, (total, count) in sums.items()}


def noise_margin(model: CanvasModel, first: Outcomes, second: Outcomes, metric: str) -> float:
    """Returns the difference that chance explains at the gates' significance, or 0 without one."""
    if model.gates.significance is None:
        return 0.0
    units = np.unique(first.units, return_inverse=True)[1]
    totals, row_counts = first.terms(metric)
    differences = np.bincount(units, totals - second.terms(metric)[0])
    counts = np.bincount(units, row_counts)
    if (size := np.count_nonzero(counts)) < 2:
        return math.inf
    # The standard error of a ratio of sums over independent units (Cochran, 1977, section 2.11).
    residuals = differences - counts * differences.sum() / counts.sum()
    error = math.sqrt((residuals**2).sum() * size / (size - 1)) / counts.sum()
    return float(NormalDist().inv_cdf(1 - model.gates.significance) * error)


@dataclass(frozen=True, slots=True)
class ChampionComparison:
    """The outcomes of both versions on the test rows that the champion has not learned from."""

    candidate: Outcomes
    champion: Outcomes
    rows: str


def apply_gates(
    model: CanvasModel,
    candidate: Outcomes,
    base: Outcomes,
    comparison: ChampionComparison | str,
    most_lost: float,
) -> Decision:
    """A version must beat its base model, and pass the usual gates.

    ``comparison`` is "" if there is no champion, or says why it could not be compared.
    """
    metric, metrics = str(model.metric), candidate.metrics()
    if isinstance(comparison, str):
        decision = decide(metrics, None, model.gates, metric, comparison)
    else:
        pair = comparison.candidate, comparison.champion
        decision = decide(
            metrics,
            comparison.champion.metrics(),
            model.gates,
            metric,
            most_lost=most_lost,
            compared=comparison.candidate.metrics(),
            rows=comparison.rows,
            margin=lambda name: noise_margin(model, *pair, str(name)),
        )
    margin = noise_margin(model, candidate, base, metric)
    if isinstance(decision, Promote) and (reason := _not_better(metric, metrics, base, margin)):
        return Hold(reason)
    return decision


def _not_better(
    metric: str, metrics: Mapping[str, float | None], base: Outcomes, margin: float
) -> str:
    value, base_value = metrics[metric] or 0.0, base.metrics()[metric] or 0.0
    gain = value - base_value if is_higher_better(metric) else base_value - value
    if gain > margin:
        return ""
    return (
        f"{metric} {format_score(value)} is not {'significantly ' * (gain > 0)}better than the "
        f"base model's {format_score(base_value)}"
    )
