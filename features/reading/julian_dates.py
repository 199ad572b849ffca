"""Detects old dates in files that Spark wrote with Java's hybrid Julian and Gregorian calendar."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.findings import Finding
from tondo.features.reading.nested_values import map_leaves

_DAY_US = 86_400_000_000
_GREGORIAN_START_US = -141_427 * _DAY_US
_YEAR_1900_US = -25_567 * _DAY_US
_JULIAN_FIRST_DAY, _GREGORIAN_FIRST_DAY = -719_164, -719_162
_UNITS_PER_DAY = {
    pa.date32(): 1,
    pa.timestamp("ms", "UTC"): _DAY_US // 1_000,
    pa.timestamp("us", "UTC"): _DAY_US,
}


def julian_date_warnings(columns: Mapping[str, pa.Array]) -> Iterator[Finding]:
    """Warns of values that are days or minutes off. Most are placeholders, such as the year 1."""
    for name, values in columns.items():
        while pa.types.is_list(values.type) or pa.types.is_map(values.type):
            values = values.items if pa.types.is_map(values.type) else values.flatten()
        # Spark writes timestamp_ntz in the Gregorian calendar in every mode.
        is_instant = pa.types.is_timestamp(values.type) and values.type.tz is not None
        if not (is_instant or pa.types.is_date(values.type)) or values.null_count == len(values):
            continue
        earliest = pc.min(values).cast(pa.timestamp("us", "UTC"), safe=False).value
        if earliest < _GREGORIAN_START_US:
            yield Finding(
                "converted-values",
                f"column {name!r} has dates before 1582 in the Julian calendar, which may be "
                "up to ten days off",
                "To avoid this, write Parquet with "
                "spark.sql.parquet.datetimeRebaseModeInWrite and int96RebaseModeInWrite set "
                "to CORRECTED",
                subject=name,
            )
        elif is_instant and earliest < _YEAR_1900_US:
            yield Finding(
                "converted-values",
                f"column {name!r} has times before 1900, which may differ from those in Spark",
                subject=name,
            )


def rebase_first_day(columns: Mapping[str, pa.Array]) -> dict[str, pa.Array]:
    """Corrects the placeholder 0001-01-01, which would otherwise be refused as the year 0."""
    return {name: map_leaves(values, _rebase_first_day) for name, values in columns.items()}


def _rebase_first_day(values: pa.Array) -> pa.Array:
    if not pa.types.is_temporal(values.type) or (day := _UNITS_PER_DAY.get(values.type)) is None:
        return values
    numbers = values.cast(pa.int32() if day == 1 else pa.int64())
    shift = pa.scalar((_GREGORIAN_FIRST_DAY - _JULIAN_FIRST_DAY) * day, numbers.type)
    is_first_day = pc.less(numbers, (_JULIAN_FIRST_DAY + 1) * day)
    return pc.if_else(is_first_day, pc.add(numbers, shift), numbers).cast(values.type)
