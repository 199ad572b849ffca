"""Routes a batch through a chain's parts, as ``ChainRun`` routes a request."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import reduce
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.batch.queries import Mask
from tondo.features.errors import BadInput
from tondo.features.offline.tables.changes import ReadTables
from tondo.features.values.number_text import format_row_count
from tondo.serving.batch import OUTPUT_COLUMNS
from tondo.serving.inputs.degradation import LEVEL_COLUMN, REASON_COLUMN
from tondo.serving.models.chain import Chain, ChainPart, is_range, matches
from tondo.training.package.answer import PREDICTION


@dataclass(slots=True)
class ChainBatch:
    """Collects the outputs of a chain's parts, which stay in memory. The rows need not."""

    chain: Chain
    read_rows: ReadTables
    versions: Mapping[str, int]
    _masks: dict[str, Mask] = field(default_factory=dict)
    _outputs: dict[str, pa.Table] = field(default_factory=dict)

    def rows_for(self, part: ChainPart) -> Iterator[pa.Table]:
        """Yields the rows that a part applies to, with the fields that it reads from others."""
        masks = []
        for rows, outputs in self._rows_and_outputs():
            self._check_columns(rows.column_names)
            columns = dict(zip(rows.column_names, rows.columns, strict=True))
            values = columns | {name: each[PREDICTION] for name, each in outputs.items()}
            mask = _all_match(part.when, values, len(rows))
            if part.unless:
                mask &= ~_all_match(part.unless, values, len(rows))
            masks.append(mask)
            columns |= {name: values[source] for name, source in part.reads.items()}
            yield pa.table(columns).filter(mask)
        self._masks[part.name] = np.concatenate(masks)

    def note(self, part: ChainPart, predictions: Iterable[pa.Table]) -> None:
        """Records a part's predictions for the rows of ``rows_for``."""
        names, mask = (PREDICTION, LEVEL_COLUMN, REASON_COLUMN), self._masks[part.name]
        tables = (each.select([n for n in names if n in each.column_names]) for each in predictions)
        indexes = pa.array(np.cumsum(mask) - 1, mask=~mask)
        self._outputs[part.name] = pa.concat_tables(tables).take(indexes)

    def check_complete(self) -> None:
        """Raises BadInput if no part ran for some row."""
        if count := int(np.count_nonzero(~np.logical_or.reduce([*self._masks.values()]))):
            raise BadInput(
                f"no part of the chain applies to {format_row_count(count)}",
                "Add a part without conditions to the chain.",
            )

    def results(self, name: str, run: str) -> Iterator[pa.Table]:
        """Yields the rows with the prediction, and each part's output and version."""
        for rows, outputs in self._rows_and_outputs():
            columns = dict(zip(rows.column_names, rows.columns, strict=True))
            predictions = {part: each[PREDICTION] for part, each in outputs.items()}
            for part, values in predictions.items():
                columns[part] = values
                columns[f"{part}_version"] = pc.if_else(
                    values.is_valid(), self.versions[part], None
                )
            origin = (pa.repeat(each, len(rows)) for each in (name, 0, "", run))
            columns |= zip(OUTPUT_COLUMNS, (self._combine(predictions), *origin), strict=True)
            if stale := [each for each in outputs.values() if LEVEL_COLUMN in each.column_names]:
                columns[LEVEL_COLUMN] = pc.max_element_wise(0, *(t[LEVEL_COLUMN] for t in stale))
                columns[REASON_COLUMN] = pc.coalesce(*(each[REASON_COLUMN] for each in stale))
            yield pa.table(columns)

    def _rows_and_outputs(self) -> Iterator[tuple[pa.Table, dict[str, pa.Table]]]:
        start = 0
        for rows in self.read_rows():
            yield rows, {name: each.slice(start, len(rows)) for name, each in self._outputs.items()}
            start += len(rows)

    def _check_columns(self, names: Sequence[str]) -> None:
        for name in (n for part in self.versions for n in (part, f"{part}_version") if n in names):
            raise BadInput(
                f"input column {name!r} conflicts with the output of a part", "Rename the column."
            )

    def _combine(self, predictions: Mapping[str, pa.ChunkedArray]) -> pa.ChunkedArray:
        *_, last = predictions.values()
        # A part that is followed by one of another kind only feeds or routes it.
        alike = [each for each in predictions.values() if each.type == last.type]
        latest = reduce(lambda old, new: pc.if_else(new.is_valid(), new, old), alike)
        if latest.null_count:
            raise BadInput(
                "the chain's rows would have predictions of different kinds",
                "Score the rows of each part on their own, with its model.",
            )
        total = weight_sum = np.zeros(len(latest))
        for name, weight in self.chain.weights.items():
            total = total + predictions[name].fill_null(0.0).to_numpy() * weight
            weight_sum = weight_sum + predictions[name].is_valid().to_numpy() * weight
        if not self.chain.weights:
            return latest
        return pc.if_else(weight_sum > 0, pc.divide(total, weight_sum), latest)


def _all_match(
    conditions: Mapping[str, Sequence[Any]], values: Mapping[str, pa.ChunkedArray], count: int
) -> Mask:
    mask = np.ones(count, np.bool_)
    for name, condition in conditions.items():
        if name not in values:
            raise BadInput(
                f"the rows have no column {name!r}, which a condition of the chain tests",
                "Add the column.",
            )
        mask &= _matches(values[name], condition)
    return mask


def _matches(values: pa.ChunkedArray, condition: Sequence[Any]) -> Mask:
    if pa.types.is_nested(values.type):
        return np.zeros(len(values), np.bool_)
    if is_range(condition) and pa.types.is_floating(values.type):  # too many to test one by one
        numbers = values.to_numpy().astype(np.float64)
        return np.asarray((condition[0] <= numbers) & (numbers <= condition[1]))
    distinct = values.unique()
    accepted = distinct.filter(
        pa.array([matches(v, condition) for v in distinct.to_pylist()], pa.bool_())
    )
    return np.asarray(pc.is_in(values, accepted).to_numpy(), np.bool_)
