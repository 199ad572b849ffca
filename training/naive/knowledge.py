"""Decides which labels a model's naive rules may use, and by which entities."""

from __future__ import annotations

from collections.abc import Iterable

import pyarrow as pa

from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.definitions.plan import ServicePlan
from tondo.training.canvas import CanvasModel
from tondo.training.definition.naive_rules import NAIVE_KINDS
from tondo.training.naive.history import LabelHistory
from tondo.training.package.arrays import Ints
from tondo.training.rows.spine import LABEL


def entity_keys(model: CanvasModel, plan: ServicePlan) -> list[tuple[str, ...]]:
    """Returns the keys by which rules look up earlier labels."""
    if model.gates.naive and model.gates.naive.entities:
        return [tuple(key) for key in model.gates.naive.entities]
    if model.spine.window_labels():
        return [model.spine.entity_columns]
    return [*dict.fromkeys([*((name,) for name in plan.key_columns), tuple(plan.key_columns)])]


def key_columns(keys: Iterable[tuple[str, ...]]) -> list[str]:
    """Returns the distinct columns of ``keys``."""
    return [*dict.fromkeys(name for key in keys for name in key)]


def reads_history(model: CanvasModel, *, has_label_times: bool = False) -> bool:
    """Whether the definition proves which earlier labels were known when a row was predicted.

    ``has_label_times`` means that the caller knows when they arrived, even if the spine does not.
    """
    spine, rules = model.spine, model.gates.naive
    if model.answer_kind not in NAIVE_KINDS or spine.time == ARRIVAL_COLUMN:
        return False
    if spine.horizon or (rules and rules.lag is not None):
        return True
    # The outcome of a served prediction may be stamped long after that prediction was made.
    return not spine.served and (has_label_times or spine.has_delay or spine.label_delay == 0)


def label_history(
    model: CanvasModel, plan: ServicePlan, rows: pa.Table, known_at: Ints
) -> LabelHistory:
    """Returns the history of labeled ``rows`` that became known at these times (UTC µs)."""
    spine, rules = model.spine, model.gates.naive
    lag = rules.lag if rules and isinstance(rules.lag, int) else plan.lag + plan.delay
    as_of = spine.time if rules and rules.lag is not None else spine.as_of
    columns = dict.fromkeys([spine.time, as_of, LABEL, *key_columns(entity_keys(model, plan))])
    min_age = int(lag) - spine.latest_known(0)
    return LabelHistory.from_rows(rows.select([*columns]), known_at, spine.time, min_age, as_of)
