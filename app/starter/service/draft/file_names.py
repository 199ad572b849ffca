"""Warns when file names contain information that is missing from the table's columns."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.event_times import find_event_time
from tondo.app.starter.service.draft.tables import Table
from tondo.features.reading.spelled_dates import is_month_name
from tondo.features.system.files import is_partition

_CHUNK_NAME_PATTERN = re.compile(r"(?<![a-z])(part|chunk|batch|shard|page)[ _-]?\d")
_PERIOD_PATTERN = re.compile(
    r"(?<!\d)(19|20)\d\d(\d\d){0,2}(?!\d)|(?<![a-z])(q|w|kw|week|month)[ _-]?\d"
)


def file_name_notes(table: Table) -> Iterator[str]:
    """Warns if file names contain data, such as a period or region, that is not in a column."""
    names = _relative_names(table.files)
    if len(set(names)) < 2 or all(map(_CHUNK_NAME_PATTERN.search, names)):
        return
    words = [re.findall(r"\d+|[^\W\d_]+", name) for name in names]
    common_words = set(words[0]).intersection(*words)
    values = {
        "".join(word for word in file_words if word not in common_words) for file_words in words
    }
    is_period = all(map(_PERIOD_PATTERN.search, names)) or all(
        any(map(is_month_name, w)) for w in words
    )
    has_text = any(
        re.search(r"[^\W\d_]{3}", value) and not is_month_name(value) for value in values
    )
    if is_period and not has_text and find_event_time(table):
        return
    if is_period and has_text and find_event_time(table):  # the period is known, but not the rest
        is_period = False
        values = {re.sub(r"\d", "", value) for value in values}
    if _has_column_with_values(table, values):
        return
    example = f"file names such as {table.files[0].name}"
    if is_period:
        yield (
            f"Check: the period in {example} is not used, so {table.name} has no event time. To "
            "use the period, add a date column, or put each file into a folder named like "
            f"{table.name}/period=2025-01-31."
        )
    else:
        yield (
            f"The model does not use {example}. If they contain data, such as a region, put "
            f"each file into a folder named like {table.name}/region=north."
        )


def _relative_names(files: Sequence[Path]) -> list[str]:
    """Returns relative paths without file extensions or partition folders."""
    paths = [Path(os.path.abspath(path)) for path in files]
    partitions = {path.parent for path in paths if is_partition(path.parent)}
    if len(paths) < 2 or len(partitions) == len(paths):
        return []
    root = Path(os.path.commonpath([path.parent for path in paths]))
    while root.name.isdigit():  # the year of sales/2025/01
        root = root.parent
    return [
        " ".join(
            part.partition(".")[0] if part == path.name else part
            for part in path.relative_to(root).parts
            if not is_partition(Path(part))
        ).casefold()
        for path in paths
    ]


def _has_column_with_values(table: Table, values: set[str]) -> bool:
    for column in table.columns.values():
        if column.has_key_type and column.distinct_count == len(values):
            strings = pc.utf8_lower(
                column.values.unique().drop_null().cast(pa.string())
            ).to_pylist()
            normalized_values = {re.sub(r"[\W_]", "", text).lstrip("0") for text in strings}
            if normalized_values == {value.lstrip("0") for value in values}:
                return True
    return False
