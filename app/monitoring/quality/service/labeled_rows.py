"""Samples the labeled rows in a monitor's window and joins their features."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import pyarrow as pa

from tondo.app.data.features import (
    check_derived_table,
    create_join,
    join_in_small_tasks,
)
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.models.runs import load_project_model, production_model_file
from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.definitions.plan import ServicePlan
from tondo.features.offline.lake import Condition
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.offline.shuffle.row_sample import RowSample, sample_rows
from tondo.features.offline.shuffle.spill import SPILL_BUCKETS, SpillBuffer
from tondo.features.offline.training_set import staging_folder
from tondo.features.values.dtypes import to_arrow
from tondo.training.canvas import CanvasModel


def read_labeled_rows(
    platform: MetadataAndLake, family: str, plan: ServicePlan, window: tuple[int, int]
) -> tuple[RowSample, str]:
    """Returns a sample of the spine in a window (UTC µs) with features, and its time column.

    If the label takes time, these are the rows whose label became complete in the window.
    """
    from tondo.training.rows.spine import build_spine, columns_to_read, spine_table

    model = load_project_model(platform, production_model_file(platform, family))
    check_derived_table(platform, model.spine.place)
    if model.spine.has_delay:
        return _read_matured_rows(platform, model, plan, window), model.spine.time
    table, time_column = spine_table(model, platform.lake()), model.spine.time
    time_filters = [Condition(time_column, ">=", window[0]), Condition(time_column, "<", window[1])]
    batches = table.pieces(table.latest(), columns_to_read(model, [plan], table), time_filters)
    with staging_folder(platform.home.training_sets) as folder:
        if time_column == ARRIVAL_COLUMN:  # only a key's latest load counts, so keep keys together
            batches = _regroup_by_key(batches, model.split.columns, folder)
        spine = sample_rows(build_spine(model, batch, [plan]) for batch in batches)
    rows = join_in_small_tasks(platform, plan, spine.rows, model.spine.as_of)
    return RowSample(rows, spine.total), time_column


def _read_matured_rows(
    platform: MetadataAndLake, model: CanvasModel, plan: ServicePlan, window: tuple[int, int]
) -> RowSample:
    from tondo.training.candidates.queries import distinct_queries, query_inputs, query_model
    from tondo.training.rows.labeled_spine import read_labeled_spine, read_times
    from tondo.training.rows.spine import KNOWN_AT

    for source in model.spine.sources():
        check_derived_table(platform, source.table)
    types, filled = {**plan.key_columns, **plan.request_columns}, []
    if candidates := model.candidates:  # the rows are users, whose items are left null
        score = candidates.nearest.score if candidates.nearest else ""
        filled = [name for name in (candidates.item, score) if name in types]
    with staging_folder(platform.home.training_sets) as folder:
        spine = read_labeled_spine(
            query_model(model) if candidates else model,
            platform.lake(),
            [query_inputs(plan, filled) if candidates else plan],
            platform.library().sources(),
            now=platform.clock.now(),
            join=create_join(platform),
            scratch=folder,
        )
    rows = (distinct_queries(model, spine) if candidates else spine).rows
    for name in filled:
        rows = rows.append_column(name, pa.nulls(len(rows), to_arrow(types[name])))
    known_at = read_times(rows, KNOWN_AT)
    sample = sample_rows([rows.filter((known_at >= window[0]) & (known_at < window[1]))])
    return RowSample(
        join_in_small_tasks(platform, plan, sample.rows, model.spine.as_of), sample.total
    )


def _regroup_by_key(
    batches: Iterable[pa.Table], key_columns: Sequence[str], folder: Path
) -> Iterator[pa.Table]:
    buffer = SpillBuffer(
        folder, lambda rows: assign_buckets(rows.select(key_columns), SPILL_BUCKETS)
    )
    for batch in batches:
        buffer.add(batch)
    return (rows for _, rows in buffer.drain())
