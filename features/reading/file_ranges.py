"""Detects inconsistent units, codes or time zones across files."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import pairwise
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.durations import DAY
from tondo.features.findings import Finding
from tondo.features.reading.names import is_named_like_an_id
from tondo.features.reading.value_changes import detect_abrupt_change
from tondo.features.values.distinct import sorted_distinct

Floats = npt.NDArray[np.float64]
_MIN_NUMBERS, _MIN_TIMES = 10, 50
_MIN_SCALE_RATIO = 8
"""The minimum ratio between two medians that suggests different units."""
_MIN_CONCENTRATION, _SHIFT_HOURS = 0.5, 1.5
"""How concentrated times of day must be (0 to 1), and how far apart, to suggest two zones."""


def range_warnings(rows_by_file: Mapping[Path, pa.Table]) -> Iterator[Finding]:
    """Yields warnings for columns whose scale, time of day or distribution varies by file."""
    if len(rows_by_file) < 2:
        return
    for name in next(iter(rows_by_file.values())).column_names:
        columns = {path: rows[name].combine_chunks() for path, rows in rows_by_file.items()}
        yield from [*_unit_warnings(name, columns)] or _change_warnings(name, columns)


def _unit_warnings(name: str, columns: Mapping[Path, pa.Array]) -> Iterator[Finding]:
    arrow_type = next(iter(columns.values())).type
    is_time = pa.types.is_timestamp(arrow_type)
    is_number = pa.types.is_integer(arrow_type) or pa.types.is_floating(arrow_type)
    if not (is_time or (is_number and not is_named_like_an_id(name))):
        return
    values = {}
    for path, column in columns.items():
        non_null_values = column.drop_null()
        floats = np.asarray(
            non_null_values.cast(pa.int64()) if is_time else non_null_values, np.float64
        )
        values[path] = floats[np.isfinite(floats)]
    yield from (_time_zone_warnings if is_time else _scale_warnings)(name, values)


def _change_warnings(name: str, columns: Mapping[Path, pa.Array]) -> Iterator[Finding]:
    for previous_path, path in pairwise(columns):
        if change := detect_abrupt_change(
            columns[previous_path], columns[path], is_id=is_named_like_an_id(name)
        ):
            yield Finding(
                "files-differ",
                f"between {previous_path.name} and {path.name}, {name} {change.text}",
                "Check that both files use the same units and codes",
                subject=name,
            )
            return


def differ_in_scale(low_values: Floats, high_values: Floats) -> bool:
    """Checks whether two positive samples differ enough to suggest different units."""
    is_counter = np.ptp(low_values) == len(low_values) - 1
    return bool(
        np.median(high_values) >= _MIN_SCALE_RATIO * np.median(low_values)
        and np.quantile(low_values, 0.75) < np.quantile(high_values, 0.25)
        and not is_counter
    )


def _scale_warnings(name: str, values: Mapping[Path, Floats]) -> Iterator[Finding]:
    magnitudes = {path: np.abs(numbers[numbers != 0]) for path, numbers in values.items()}
    medians = {
        path: float(np.median(numbers))
        for path, numbers in magnitudes.items()
        if len(sorted_distinct(numbers)) >= _MIN_NUMBERS
    }
    sorted_paths = sorted(medians, key=lambda path: medians[path])
    # Growth fills the range between the smallest and the largest; a change of unit leaves a gap.
    for low_path, high_path in pairwise(sorted_paths):
        if differ_in_scale(magnitudes[low_path], magnitudes[high_path]):
            yield Finding(
                "files-differ",
                f"{name} is typically {medians[low_path]:,.6g} in {low_path.name}, but "
                f"{medians[high_path]:,.6g} in {high_path.name}",
                "If their units or decimal separators differ, correct the files",
                subject=name,
            )
            return


def _time_zone_warnings(name: str, values: Mapping[Path, Floats]) -> Iterator[Finding]:
    # As points on a circle, 23:00 and 01:00 have their mean at midnight.
    means = {
        path: np.exp(2j * np.pi * (times % DAY) / DAY).mean()
        for path, times in values.items()
        if len(times) >= _MIN_TIMES and np.ptp(times) > 2 * DAY and np.ptp(times % DAY)
    }
    paths = [path for path, mean in means.items() if abs(mean) > _MIN_CONCENTRATION]
    for old_path, new_path in pairwise(paths):
        hours = np.angle(means[new_path] / means[old_path]) * 12 / np.pi
        noise = 12 / np.sqrt(min(len(values[old_path]), len(values[new_path])))
        if abs(hours) > _SHIFT_HOURS + noise:
            direction = "later" if hours > 0 else "earlier"
            yield Finding(
                "files-differ",
                f"the time of day in column {name} is about {abs(hours):.0f} hours "
                f"{direction} in {new_path.name} than in {old_path.name}",
                "If the files use different time zones, include a UTC offset, as in "
                "2025-01-31T10:00:00+01:00",
                subject=name,
            )
            return
