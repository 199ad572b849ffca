"""Compares a model with the best naive rule, such as "the same as yesterday"."""

from __future__ import annotations

from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa

from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.findings import Finding
from tondo.features.values.number_text import format_score
from tondo.training.canvas import CanvasModel, Gates
from tondo.training.dataset import Dataset
from tondo.training.definition.naive_rules import NAIVE_KINDS
from tondo.training.gates.constant import (
    CONSTANT_NAME,
    best_constant,
    constant_scores,
    for_baselines,
)
from tondo.training.head_start import result_of
from tondo.training.naive.history import LabelHistory, Rule
from tondo.training.naive.knowledge import entity_keys, key_columns, label_history
from tondo.training.naive.rules import choose_rule, rule_scores
from tondo.training.package.arrays import Floats
from tondo.training.results import NaiveScore
from tondo.training.rows.labeled_spine import read_times
from tondo.training.rows.spine import KNOWN_AT, LABEL
from tondo.training.rows.training_rows import training_weights
from tondo.training.scoring.jackknife import Predictions
from tondo.training.scoring.metrics import Outcomes
from tondo.training.scoring.paired import compute_lead, is_significant, jackknife_groups

_DEFAULT_LEVEL = 0.01
_RELATIVE_TOLERANCE = 0.01
"""With enough rows, any difference is significant. One below this share is still a tie."""
_LARGE_LOSS = 0.1
"""With few rows, no difference is significant. The gate still holds a loss above this share."""


@dataclass(frozen=True, slots=True)
class NaiveCheck:
    """The best rule, the ``problem`` if the model is clearly worse, and why rules were skipped."""

    best: NaiveScore | None = None
    problem: str = ""
    remarks: tuple[Finding, ...] = ()

    def hold_reason(self, gates: Gates) -> str:
        """Returns the reason that the gates block promotion, or "" if the model passes."""
        return self.problem if gates.naive else ""


def check_against_rules(
    model: CanvasModel, dataset: Dataset, test_scores: Floats, labeled_rows: pa.Table | None
) -> NaiveCheck:
    """Compares a model's primary test metric with the rule that is best on the validation rows.

    ``labeled_rows`` are all rows of the spine with ``KNOWN_AT``, or None if that time is unknown.
    The splits would not do, since the gaps between them have the newest labels that a row can use.
    """
    if (rival := for_baselines(model)) is not model:  # its value is not the primary metric's
        return replace(check_against_rules(rival, dataset, test_scores, labeled_rows), best=None)
    metric, answer, test = model.metric, dataset.answer, dataset.test
    if answer.kind not in NAIVE_KINDS or answer.kind != model.answer_kind:
        return NaiveCheck()
    constant = best_constant(model, dataset)
    if (constant_value := constant.metric(metric)) is None or not np.isfinite(constant_value):
        return NaiveCheck()
    check = NaiveCheck({"rule": CONSTANT_NAME, "value": constant_value})
    if reason := _skip_reason(model, dataset, labeled_rows):
        remark = Finding("ignored-option", f"naive= compares only with a constant: {reason}")
        return replace(check, remarks=(remark,) if model.gates.naive else ())
    if (best := result_of(best_rule, model, dataset, labeled_rows)) is None:
        return check
    rule, scores = best
    naive, candidate = (
        Predictions(Outcomes(test.label, s, weight=test.weight), answer)
        for s in (scores, test_scores)
    )
    if compute_lead(metric, naive, constant) <= 0:
        return check
    value, groups = naive.metric(metric) or 0.0, jackknife_groups(model, test.table)
    check = NaiveCheck({"rule": rule.describe(), "value": value})
    lead, level = compute_lead(metric, naive, candidate), model.gates.significance or _DEFAULT_LEVEL
    if (model.gates.naive and lead > _LARGE_LOSS * abs(value)) or (
        lead > _RELATIVE_TOLERANCE * abs(value)
        and is_significant(metric, naive, candidate, groups, level)
    ):
        return replace(
            check,
            problem=f"{metric} {format_score(candidate.metric(metric) or 0.0)} is clearly worse "
            f"than {rule.describe()} ({format_score(value)})",
        )
    return check


def best_rule(
    model: CanvasModel, dataset: Dataset, labeled_rows: pa.Table | None
) -> tuple[Rule, Floats] | None:
    """Returns the best rule and its test scores, or None if no rule applies or beats a constant."""
    metric, answer = model.metric, dataset.answer
    if answer.kind not in NAIVE_KINDS or _skip_reason(model, dataset, labeled_rows):
        return None
    history, keys = _history(model, dataset, labeled_rows), entity_keys(model, dataset.plan)
    train, weights = dataset.train, training_weights(model, dataset.train)
    fallback = constant_scores(answer, metric, train.label, train.label[:1], weights)[0]
    rule = choose_rule(model, history, keys, train.table, dataset.validate.table, fallback)
    if rule is None:
        return None
    return rule, rule_scores(model, history, rule, train.table, dataset.test.table, fallback)


def _skip_reason(model: CanvasModel, dataset: Dataset, labeled_rows: pa.Table | None) -> str:
    if labeled_rows is None and model.spine.time != ARRIVAL_COLUMN:
        return (
            "it is unknown which labels were known at each prediction. Set NaiveRules(lag=…) to "
            "the age at which a label can be used."
        )
    spine = model.spine
    columns = {spine.time, spine.as_of, LABEL, *key_columns(entity_keys(model, dataset.plan))}
    is_intact = all(
        columns <= {*split.table.column_names}
        and np.array_equal(split.table[LABEL].to_numpy(), split.label)
        for split in dataset.splits().values()
    )
    return "" if is_intact else "the prepare step changes the labels, or drops their keys."


def _history(model: CanvasModel, dataset: Dataset, labeled_rows: pa.Table | None) -> LabelHistory:
    if labeled_rows is not None:
        return label_history(model, dataset.plan, labeled_rows, read_times(labeled_rows, KNOWN_AT))
    # Without times, a rule knows what the model does.
    rows = dataset.train.table.select([LABEL, *key_columns(entity_keys(model, dataset.plan))])
    return LabelHistory.from_rows(rows, np.zeros(len(rows), np.int64), "", 0)
