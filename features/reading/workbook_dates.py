"""Recognizes dates that a spreadsheet converted with day and month in the wrong order."""

from __future__ import annotations

from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.findings import Finding

_DATE_CELL_PATTERN = r"^\d{4}-(?P<first>\d\d)-(?P<second>\d\d)(?:T|$)"
_TEXT_DATE_PATTERN = r"^\s*(?P<first>\d\d?)[-./](?P<second>\d\d?)[-./](?:\d\d){1,2}(?:[\s,T]|$)"
_MAX_MONTH = 12
_MIN_FRACTION = 0.9
"""The fraction of cells that must fit the pattern, since some may be edited by hand."""
_PROVING_DATES = 5
"""So many different dates would rarely all be in the first twelve days of their months."""


def swapped_date_warnings(file: str, name: str, strings: pa.Array) -> Iterator[Finding]:
    """Yields a warning if a spreadsheet appears to have swapped days and months.

    The symptom is that ambiguous dates are stored as date cells while the rest remain text.
    """
    is_text = pc.match_substring_regex(strings, _TEXT_DATE_PATTERN)
    if not is_text.true_count:
        return
    text_dates, date_cells = (
        _extract_day_and_month(strings, _TEXT_DATE_PATTERN),
        _extract_day_and_month(strings, _DATE_CELL_PATTERN),
    )
    unambiguous_count = sum(max(parts) > _MAX_MONTH for parts in text_dates)
    ambiguous_dates = [parts for parts in date_cells if max(parts) <= _MAX_MONTH]
    if (
        unambiguous_count >= _MIN_FRACTION * len(text_dates)
        and len(ambiguous_dates) >= _MIN_FRACTION * len(date_cells)
        and any(month != day for month, day in ambiguous_dates)
    ):
        yield Finding(
            "converted-values",
            f"{file}: day and month of {name} may be swapped in {len(ambiguous_dates):,} of "
            "its rows. Dates with a day above 12, such as "
            f"{strings.filter(is_text)[0].as_py()!r}, are stored as text, which suggests that "
            "the spreadsheet assumed the wrong date order",
            "Use the original export, or reimport it with the correct date order",
            subject=name,
            severity="error" if len(set(ambiguous_dates)) >= _PROVING_DATES else "warning",
        )


def _extract_day_and_month(strings: pa.Array, pattern: str) -> list[tuple[int, int]]:
    """Returns the day and month of each matching string, in their written order."""
    matches = pc.extract_regex(strings, pattern).drop_null().to_pylist()
    return [(int(match["first"]), int(match["second"])) for match in matches]
