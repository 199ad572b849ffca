"""Writes the rows that a backtest scored, so that users can check its numbers."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.system.files import atomic_write
from tondo.training.backtest.scoring import BASELINE, NEVER_RETRAINED, RETRAINED, ScoredRows
from tondo.training.canvas import CanvasModel
from tondo.training.rows.spine import KNOWN_AT, LABEL
from tondo.training.rows.weights import WEIGHT
from tondo.training.scoring.jackknife import Predictions

PeriodWriter = Callable[[int, ScoredRows], None]
"""Writes the rows of the period that starts at a time (UTC µs)."""
_MODELS = (RETRAINED, NEVER_RETRAINED, BASELINE)
_TIME_TYPE = pa.timestamp("us", "UTC")


@contextmanager
def open_prediction_file(
    path: Path, model: CanvasModel, schema: pa.Schema
) -> Iterator[PeriodWriter]:
    """Yields a writer for the joined rows, with their ``fold``, ``label`` and three predictions.

    Several outputs are a map by name, because folds may know different classes.
    """
    score_type = pa.float64()
    if model.answer_kind in ("classes", "values", "quantiles", "retrieval"):
        score_type = pa.map_(pa.string(), pa.float64())
    names = {LABEL: "label", KNOWN_AT: "known_at", WEIGHT: "weight"}
    fields = [
        field.with_name(_unused_name(names[field.name], schema.names))
        if field.name in names
        else field
        for field in schema
    ]
    fields.append(pa.field(_unused_name("fold", schema.names), _TIME_TYPE))
    fields += [pa.field(_unused_name(name, schema.names), score_type) for name in _MODELS]
    with atomic_write(path) as temp_path, pq.ParquetWriter(temp_path, pa.schema(fields)) as writer:

        def write(start: int, scored: ScoredRows) -> None:
            count = scored.rows.num_rows
            scores = [_to_array(scored.predictions.get(n), count, score_type) for n in _MODELS]
            columns = [*scored.rows.columns, pa.array(np.full(count, start), _TIME_TYPE), *scores]
            writer.write_table(pa.table(columns, schema=writer.schema))

        yield write


def label_and_score_columns(schema: pa.Schema) -> tuple[str, list[str]]:
    """Returns the names that the label and the three predictions have in such a file."""
    label = "label"
    while f"backtest_{label}" in schema.names:
        label = f"backtest_{label}"
    return label, schema.names[-len(_MODELS) :]


def _unused_name(name: str, names: Sequence[str]) -> str:
    return _unused_name(f"backtest_{name}", names) if name in names else name


def _to_array(predictions: Predictions | None, count: int, score_type: pa.DataType) -> pa.Array:
    if predictions is None:
        return pa.nulls(count, score_type)
    values = pa.array(predictions.outcomes.score.ravel(), pa.float64())
    if not pa.types.is_map(score_type):
        return values
    names = predictions.answer.names or ("best_rank", "worst_rank")
    keys = pa.array(names).take(np.tile(np.arange(len(names)), count))
    return pa.MapArray.from_arrays(np.arange(count + 1) * len(names), keys, values)
