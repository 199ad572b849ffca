"""Samples a model's training rows, for baselines that its package does not store."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.errors import NotFound
from tondo.features.offline.retrieval.splits import EntitySplit, select_split
from tondo.features.offline.shuffle.row_sample import RowSample, sample_rows
from tondo.features.offline.training_set import load_training_set


def sample_training_rows(
    folder: Path, columns: Sequence[str] | None = None, *, is_refit: bool = False
) -> RowSample:
    """Samples the train split of the training set in ``folder``.

    With ``is_refit``, it samples all rows. Raises NotFound if the training set is gone.
    """
    try:
        training_set = load_training_set(folder)
        split, time_column = training_set.splits["train"], training_set.time_column
        file = pq.ParquetFile(training_set.path, pre_buffer=False)
    except (FileNotFoundError, KeyError, NotFound) as error:
        raise NotFound("the training rows no longer exist", "Train the model again.") from error
    with file:
        if not file.metadata.num_rows:  # all of them were erased
            return RowSample(file.read(), 0)
        keys = split.columns if isinstance(split, EntitySplit) else ()
        names = None if columns is None else sorted({*columns, time_column, *keys})
        tables = (pa.Table.from_batches([batch]) for batch in file.iter_batches(columns=names))
        return sample_rows(
            rows if is_refit else select_split(rows, time_column, split) for rows in tables
        )
