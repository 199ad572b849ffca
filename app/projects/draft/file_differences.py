"""Finds files that differ from the others of their table in encoding, unit, scale or time zone."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.errors import BadInput
from tondo.app.projects.draft.findings import Finding
from tondo.app.projects.draft.raw_columns import RawColumn
from tondo.features.durations import DAY
from tondo.training.leaks import is_named_like_an_id
from tondo.training.package.arrays import Floats

_OFFSET = r"\d:\d\d(?:[.,]\d+)? ?(?:Z|UTC|GMT|[-+]\d\d(?::?\d\d)?)\s*$"
_FEWEST_NUMBERS, _FEWEST_TIMES = 10, 50
_OTHER_SCALE = 8
"""The factor between two medians from which they suggest different units."""
_DAILY_RHYTHM, _SHIFT_HOURS = 0.5, 1.5
"""How concentrated times of day must be (0 to 1), and how far apart, to suggest two zones."""


def require_one_encoding(columns: Sequence[RawColumn], encoding: str | None) -> None:
    """Raises BadInput if the encoding that some files need garbles another, which is UTF-8."""
    for raw in columns if encoding else ():
        for part in raw.parts if len(raw.files) > 1 else ():
            texts = part.texts.filter(pc.invert(pc.string_is_ascii(part.texts))).unique()[:100]
            with suppress(UnicodeError):
                meant = [text.encode(encoding).decode() for text in texts.to_pylist()]
                if meant and meant[0] != texts[0].as_py():
                    raise BadInput(
                        f"{part.file} seems to be UTF-8: as {encoding}, {meant[0]!r} becomes "
                        f"{texts[0].as_py()!r}",
                        "Save all files as UTF-8, and leave out --encoding.",
                    )


def spelling_notes(raw: RawColumn, finding: Finding, zone: str) -> Iterator[str]:
    """A note if only some files write a column's unit, or the time zone of its times."""
    if len(raw.files) < 2 or not (finding.unit or finding.dtype == "time"):
        return
    is_marked: dict[str, bool] = {}
    for part in raw.parts:
        marks = (
            pc.match_substring(part.texts, finding.unit)
            if finding.unit
            else pc.match_substring_regex(part.texts, _OFFSET)
        )
        is_marked[part.file] = is_marked.get(part.file, False) or marks.true_count > 0
    example = {value: file for file, value in reversed(is_marked.items())}
    if len(example) == 2:
        mark = finding.unit or "a time zone"
        effect = (
            "All are taken to have that unit" if finding.unit else f"There it is read as {zone}"
        )
        yield (
            f"Check: {raw.name} has {mark} in {example[True]}, but not in {example[False]}. "
            f"{effect}."
        )


def range_notes(rows_by_file: Mapping[Path, pa.Table]) -> Iterator[str]:
    """Notes on columns whose numbers have another size, or times another hour, in some file."""
    if len(rows_by_file) < 2:
        return
    for field in next(iter(rows_by_file.values())).schema:
        is_time = pa.types.is_timestamp(field.type)
        is_number = pa.types.is_integer(field.type) or pa.types.is_floating(field.type)
        if not (is_time or (is_number and not is_named_like_an_id(field.name))):
            continue
        values = {}
        for path, rows in rows_by_file.items():
            known = rows[field.name].drop_null()
            floats = np.asarray(known.cast(pa.int64()) if is_time else known, np.float64)
            values[path] = floats[np.isfinite(floats)]
        yield from (_hour_notes if is_time else _scale_notes)(field.name, values)


def _scale_notes(name: str, values: Mapping[Path, Floats]) -> Iterator[str]:
    sizes = {path: np.abs(numbers[numbers != 0]) for path, numbers in values.items()}
    medians = {
        path: float(np.median(numbers))
        for path, numbers in sizes.items()
        if len(np.unique(numbers)) >= _FEWEST_NUMBERS
    }
    ranked = sorted(medians, key=lambda path: medians[path])
    # Growth fills the range between the smallest and the largest; a change of unit leaves a gap.
    for low, high in pairwise(ranked):
        is_apart = np.quantile(sizes[low], 0.75) < np.quantile(sizes[high], 0.25)
        is_counter = np.ptp(sizes[low]) == len(sizes[low]) - 1
        if medians[high] >= _OTHER_SCALE * medians[low] and is_apart and not is_counter:
            yield (
                f"Check: {name} is typically {medians[low]:,.6g} in {low.name}, but "
                f"{medians[high]:,.6g} in {high.name}. If their units or decimal signs differ, "
                "correct the files."
            )
            return


def _hour_notes(name: str, values: Mapping[Path, Floats]) -> Iterator[str]:
    # As points on a circle, 23:00 and 01:00 have their mean at midnight.
    means = {
        path: np.exp(2j * np.pi * (times % DAY) / DAY).mean()
        for path, times in values.items()
        if len(times) >= _FEWEST_TIMES and np.ptp(times) > 2 * DAY and np.ptp(times % DAY)
    }
    paths = [path for path, mean in means.items() if abs(mean) > _DAILY_RHYTHM]
    for before, after in pairwise(paths):
        hours = np.angle(means[after] / means[before]) * 12 / np.pi
        noise = 12 / np.sqrt(min(len(values[before]), len(values[after])))
        if abs(hours) > _SHIFT_HOURS + noise:
            direction = "later" if hours > 0 else "earlier"
            yield (
                f"Check: {name} is about {abs(hours):.0f} hours {direction} "
                f"in the day in {after.name} than in {before.name}. If their time zones differ, "
                "write the times with an offset, like 2025-01-31T10:00:00+01:00."
            )
            return
