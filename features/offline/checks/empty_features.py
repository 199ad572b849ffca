"""Detects features that are entirely empty in a join result or whose events have expired."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import to_micros_array
from tondo.features.definitions.nested import feature_aggregations
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import DAY
from tondo.features.findings import Finding
from tondo.features.language.aggregation_kinds import KINDS
from tondo.features.offline.events import open_event_table
from tondo.features.offline.lake import Condition, Lake
from tondo.features.values.windows import resolve_hop, window_start

_MAX_NAMES = 5


def format_names_with_verb(names: Sequence[str]) -> str:
    """Formats the first few names, followed by "is" or "are"."""
    suffix = f" and {len(names) - _MAX_NAMES} more" if len(names) > _MAX_NAMES else ""
    return f"{', '.join(names[:_MAX_NAMES])}{suffix} {'is' if len(names) == 1 else 'are'}"


def empty_feature_remarks(plan: ServicePlan, result_path: Path) -> list[Finding]:
    """Reports features that are null, or are zero counts, in every row of a join result."""
    count_columns = {
        f"{view.role}__{name}"
        for view in plan.views
        for name, aggregation in view.aggregations.items()
        if KINDS[aggregation.kind].is_count
    }
    empty_columns, has_rows = {output.column: output.ref for output in plan.outputs}, False
    for batch in read_result_batches(result_path, list(empty_columns)):
        has_rows = has_rows or batch.num_rows > 0
        empty_columns = {
            c: ref
            for c, ref in empty_columns.items()
            if _is_empty(batch.column(c), c in count_columns)
        }
        if not empty_columns:  # usually after the first batch
            return []
    if not has_rows:
        return [Finding("empty-features", "The result has no rows.")]
    return [
        Finding(
            "empty-features",
            f"{format_names_with_verb(list(empty_columns.values()))} empty in every row",
            "Check that the spine's keys match the event keys, that its timestamps fall within "
            "the data's time range, and that the features' filters match at least one event.",
            subject=", ".join(empty_columns.values()),
        )
    ]


def is_always_null(result_path: Path, column: str) -> bool:
    """Checks whether a column is entirely null. Returns False for an empty result."""
    has_rows = False
    for batch in read_result_batches(result_path, [column]):
        if batch.column(column).null_count < batch.num_rows:
            return False
        has_rows = has_rows or batch.num_rows > 0
    return has_rows


def _is_empty(values: pa.Array, is_count: bool) -> bool:
    if values.null_count == len(values):
        return True
    if pa.types.is_map(values.type):
        return bool(values.offsets[0] == values.offsets[-1])
    return is_count and not pc.max(values.cast(pa.int64())).as_py()


def read_result_batches(path: Path, columns: list[str]) -> Iterator[pa.RecordBatch]:
    """Reads the given columns of a join result. CSV columns are read as strings."""
    from pyarrow import csv, parquet

    if path.suffix.lower() == ".parquet":
        with parquet.ParquetFile(path, pre_buffer=False) as file:
            yield from file.iter_batches(columns=columns)
    elif path.suffix.lower() == ".csv":
        convert_options = csv.ConvertOptions(
            include_columns=columns,
            column_types=dict.fromkeys(columns, pa.string()),
            null_values=[""],
            strings_can_be_null=True,
            quoted_strings_can_be_null=False,
        )
        parse_options = csv.ParseOptions(newlines_in_values=True)
        read_options = csv.ReadOptions(block_size=1 << 24)  # a row must fit in one block
        with csv.open_csv(path, read_options, parse_options, convert_options) as reader:
            yield from reader
    else:
        with pa.memory_map(str(path)) as file:
            reader = pa.ipc.open_file(file)
            yield from map(reader.get_batch, range(reader.num_record_batches))


def outdated_features(
    view: FeatureView, lake: Lake, cutoff: int, now: int
) -> tuple[list[str], int | None]:
    """Returns the features whose events have all expired, and the latest event time.

    Without a stream, only events that were available before ``cutoff`` are served. All in UTC µs.
    """
    starts = window_starts(view, now)
    latest_time = _latest_event_time(view, lake, cutoff, max(starts.values())) if starts else None
    return [] if latest_time is None else expired_features(view, latest_time, now), latest_time


def expired_features(view: FeatureView, event_time: int, now: int) -> list[str]:
    """Returns the features that no longer include an event from ``event_time`` (UTC µs)."""
    return [name for name, start in window_starts(view, now).items() if event_time < start]


def window_starts(view: FeatureView, now: int) -> dict[str, int]:
    """Returns the earliest event time (UTC µs) of each feature that has a window or a TTL.

    For a feature with several aggregations, this is the start of the one that empties first.
    """
    starts: dict[str, int] = {}
    for name, aggregation in feature_aggregations(view):
        if (window := aggregation.window) is not None:
            end = now - (aggregation.ending or 0)
            start = window_start(end, window, resolve_hop(window, view.hop))
        elif view.ttl is not None:
            start = now - view.ttl
        else:
            continue
        starts[name] = max(start, starts.get(name, start))
    return starts


def _latest_event_time(view: FeatureView, lake: Lake, cutoff: int, threshold: int) -> int | None:
    """Returns the newest event time, or None. Stops early at any time >= ``threshold``."""
    source = view.source
    table, column = open_event_table(source, lake), source.event_time
    snapshot = table.latest()
    conditions = [] if source.stream else [Condition(source.available_at, "<", cutoff)]
    # Fresh data is the usual case, and needs only the newest files.
    for batch in table.pieces(
        snapshot, [column], [*conditions, Condition(column, ">=", threshold)]
    ):
        if batch.num_rows:
            return int(to_micros_array(batch.column(column)).max())

    def newest_time(where: Sequence[Condition]) -> int | None:
        times = (
            rows.column(column).drop_null() for rows in table.pieces(snapshot, [column], where)
        )
        return max((int(to_micros_array(part).max()) for part in times if len(part)), default=None)

    # Daily loads are often older than the shortest window, so try the table's last day first.
    end = threshold
    if source.at is None and hasattr(lake, "spans"):
        end = max((span.most for span in lake.spans(source.table, column)), default=threshold)
    for age in (DAY, 30 * DAY):  # the end of an external table is unknown
        recent = Condition(column, ">=", min(end, threshold, cutoff) - age)
        if (time := newest_time([*conditions, recent])) is not None:
            return time
    return newest_time(conditions)
