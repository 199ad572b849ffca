"""Warnings about training set splits that are empty, overlap or omit rows."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import combinations

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.definitions.plan import ServicePlan
from tondo.features.findings import Finding
from tondo.features.offline.retrieval.splits import SPLIT_BUCKETS, EntitySplit, is_in_split
from tondo.features.offline.training_set import TrainingSet
from tondo.features.values.number_text import format_row_count


def split_remarks(training_set: TrainingSet, plan: ServicePlan) -> Iterator[Finding]:
    """Reports empty splits, overlapping splits and rows that are in no split."""
    splits, time_column = training_set.splits, training_set.time_column
    if not (splits and training_set.rows):
        return
    entity_splits = [split for split in splits.values() if isinstance(split, EntitySplit)]
    keys = list(dict.fromkeys(name for split in entity_splits for name in split.columns))
    sizes, overlaps, omitted_rows = Counter[str](), Counter[tuple[str, str]](), 0
    with pq.ParquetFile(training_set.path, pre_buffer=False) as file:
        for batch in file.iter_batches(columns=[*dict.fromkeys([time_column, *keys])]):
            rows = pa.Table.from_batches([batch])
            masks = {name: is_in_split(rows, time_column, split) for name, split in splits.items()}
            sizes.update({name: int(mask.sum()) for name, mask in masks.items()})
            for first, second in combinations(masks, 2):
                overlaps[first, second] += int((masks[first] & masks[second]).sum())
            omitted_rows += int((~np.any(list(masks.values()), axis=0)).sum())
    yield from (
        Finding("split-rows", f"The split {name!r} has no rows.", subject=name)
        for name in splits
        if not sizes[name]
    )
    for (first, second), count in overlaps.items():
        if count:
            yield Finding(
                "split-rows",
                f"The splits {first!r} and {second!r} have {format_row_count(count)} in common.",
                subject=first,
            )
    if omitted_rows:
        remark = f"The splits omit {omitted_rows:,} of {format_row_count(training_set.rows)}."
        if (
            0
            < (bucket_count := sum(split.end - split.first for split in entity_splits))
            < SPLIT_BUCKETS
        ):
            remark += (
                " Split sizes are percentages, and these add up to "
                f"{bucket_count / SPLIT_BUCKETS:.1%}."
            )
        yield Finding("split-rows", remark)
    if partial_keys := [
        view.key_columns for view in plan.views if set() < set(view.key_columns) < set(keys)
    ]:
        yield Finding(
            "split-rows",
            f"Rows are split by the combination of {', '.join(keys)}, so the same "
            f"{', '.join(partial_keys[0])} can be in several splits.",
        )
