"""Keeps the largest changes, and explains them by feature values and contributions."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import date
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.errors import TondoError
from tondo.features.values.timestamps import format_timestamp
from tondo.training.comparison.batch import Answers, ComparedBatch, Explainer
from tondo.training.comparison.changes import RowChanges, RowDecisions
from tondo.training.comparison.features import differs
from tondo.training.comparison.results import ReplayChangedRow, ReplayFeatureEffect
from tondo.training.package.answer import Answer

_COUNT = 10


@dataclass(slots=True, eq=False)
class _Side:
    """One side of a changed row. ``output`` is None for a class that its model does not know."""

    answer: Answer
    score: float
    decision: str | None
    features: pa.Table
    output: int | None
    explain: Explainer | None
    contributions: dict[str, float] = field(default_factory=dict)
    base: float | None = None
    unit: str = ""
    note: str = ""


@dataclass(frozen=True, slots=True, eq=False)
class _ChangedRow:
    size: float
    request: str
    at: int
    fields: dict[str, Any]
    output: str
    before: _Side
    after: _Side


class LargestChanges:
    """The ten rows whose predictions changed most. Among equal changes, earlier rows win."""

    def __init__(self) -> None:
        self._rows: list[_ChangedRow] = []

    def add(
        self, batch: ComparedBatch, changes: RowChanges, decisions: RowDecisions | None
    ) -> None:
        """Copies the rows that are among the largest so far."""
        sizes = changes.size
        rows = np.flatnonzero(sizes > (self._rows[-1].size if len(self._rows) == _COUNT else 0))
        if len(rows) > _COUNT:
            rows = rows[sizes[rows] >= np.partition(sizes[rows], -_COUNT)[-_COUNT]]
        for row in rows[np.argsort(-sizes[rows], kind="stable")[:_COUNT]].tolist():
            self._rows.append(_copy_row(batch, changes, decisions, row))
        self._rows = sorted(self._rows, key=lambda row: -row.size)[:_COUNT]

    def result(self) -> list[ReplayChangedRow]:
        """Explains the rows, with one call for each model."""
        pending = [s for row in self._rows for s in (row.before, row.after) if s.output is not None]
        while pending:
            explain, schema = pending[0].explain, pending[0].features.schema
            sides = [s for s in pending if (s.explain, s.features.schema) == (explain, schema)]
            pending = [side for side in pending if side not in sides]
            if explain is not None:
                _add_contributions(explain, sides)
        return [_describe_row(row) for row in self._rows]


def _copy_row(
    batch: ComparedBatch, changes: RowChanges, decisions: RowDecisions | None, index: int
) -> _ChangedRow:
    row, before, after = batch.slice(index, index + 1), changes.before[index], changes.after[index]
    part = int(np.abs(after - before).argmax())
    name = changes.outputs[part] if changes.outputs else ""
    old_decision, new_decision = decisions.describe(index) if decisions else (None, None)

    def copy_side(side: Answers, score: float, decision: str | None) -> _Side:
        names = side.answer.names
        output = names.index(name) if name in names else None if names else part
        # Unlike a slice, take() does not keep the whole batch alive.
        features = side.features.take([0]) if side.features.num_columns else side.features
        return _Side(side.answer, float(score), decision, features, output, side.explain)

    request, row_number = row.log["request_id"][0].as_py(), row.log["row"][0].as_py()
    return _ChangedRow(
        size=float(changes.size[index]),
        request=f"{request}/{row_number}" if row_number else request,
        at=row.log["at"].cast(pa.int64())[0].as_py(),
        fields=_first_row(row.fields),
        output=f"component {part}" if batch.after.answer.width else name,
        before=copy_side(row.before, before[part], old_decision),
        after=copy_side(row.after, after[part], new_decision),
    )


def _add_contributions(explain: Explainer, sides: Sequence[_Side]) -> None:
    try:
        names, contributions = explain(pa.concat_tables(side.features for side in sides))
    except TondoError as error:  # the counts are still valid
        for side in sides:
            side.note = f"Contributions could not be computed: {error.what}."
        return
    for side, values, base in zip(sides, contributions.values, contributions.base, strict=True):
        # Quantiles that cross are served in another order than the model's.
        output = side.answer.source(base + values.sum(axis=1), side.output or 0)
        if np.isfinite(values[output]).all():
            side.contributions = dict(zip(names, values[output].tolist(), strict=True))
            side.base, side.unit = float(base[output]), contributions.unit
            if contributions.error:
                side.note = "Contributions are estimated by sampling."


def _describe_row(row: _ChangedRow) -> ReplayChangedRow:
    before, after = row.before, row.after
    return {
        "request": row.request,
        "at": format_timestamp(row.at),
        "fields": row.fields,
        "output": row.output,
        "before": before.score,
        "after": after.score,
        "size": row.size,
        "decision_before": before.decision,
        "decision_after": after.decision,
        "base_before": before.base,
        "base_after": after.base,
        "unit_before": before.unit,
        "unit_after": after.unit,
        "features": _feature_effects(before, after),
        "note": " ".join(dict.fromkeys(filter(None, (before.note, after.note)))),
    }


def _feature_effects(before: _Side, after: _Side) -> list[ReplayFeatureEffect]:
    old, new = _first_row(before.features), _first_row(after.features)
    effects = []
    for name in dict.fromkeys([*old, *new, *before.contributions, *after.contributions]):
        effect: ReplayFeatureEffect = {
            "feature": name,
            "status": "removed" if name in old else "added" if name in new else "computed",
            "before": old.get(name),
            "after": new.get(name),
            "contribution_before": before.contributions.get(name),
            "contribution_after": after.contributions.get(name),
        }
        if name in old and name in new:
            has_changed = differs(before.features[name], after.features[name])[0]
            effect["status"] = "changed" if has_changed else "same"
        effects.append(effect)

    def importance(effect: ReplayFeatureEffect) -> tuple[bool, float, bool]:
        # Contributions in different units cannot be subtracted.
        earlier = effect["contribution_before"] if before.unit == after.unit else None
        shift = abs((effect["contribution_after"] or 0.0) - (earlier or 0.0))
        # A changed value is the cause, even if it shifts another feature's contribution more.
        return effect["status"] == "changed", shift, effect["status"] != "same"

    return sorted(effects, key=importance, reverse=True)


def _first_row(table: pa.Table) -> dict[str, Any]:
    return {name: _to_json(table[name][0].as_py()) for name in table.column_names}


def _to_json(value: object) -> object:
    if isinstance(value, list | tuple):
        return [_to_json(item) for item in value]
    if isinstance(value, dict):
        return {key: _to_json(item) for key, item in value.items()}
    if isinstance(value, date):
        return value.isoformat().replace("+00:00", "Z")
    if isinstance(value, float):
        return value if math.isfinite(value) else str(value)
    return value if isinstance(value, int | str | None) else str(value)
