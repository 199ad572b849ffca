"""Detects old dates in files that Spark wrote with Java's hybrid Julian and Gregorian calendar."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput

_DAY_US = 86_400_000_000
_GREGORIAN_START_US = -141_427 * _DAY_US
_YEAR_1900_US = -25_567 * _DAY_US


def check_julian_dates(file_name: str, columns: Mapping[str, pa.Array]) -> Iterator[str]:
    """Raises BadInput for values that would be days off, and warns of those minutes off."""
    for name, values in columns.items():
        while pa.types.is_list(values.type) or pa.types.is_map(values.type):
            values = values.items if pa.types.is_map(values.type) else values.flatten()
        # Spark writes timestamp_ntz in the Gregorian calendar in every mode.
        is_instant = pa.types.is_timestamp(values.type) and values.type.tz is not None
        if not (is_instant or pa.types.is_date(values.type)) or values.null_count == len(values):
            continue
        earliest = pc.min(values).cast(pa.timestamp("us", "UTC"), safe=False).value
        if earliest < _GREGORIAN_START_US:
            raise BadInput(
                f"{file_name}, column {name!r} has dates before 1582 in the Julian calendar",
                "Write Parquet with spark.sql.parquet.datetimeRebaseModeInWrite and "
                "int96RebaseModeInWrite set to CORRECTED.",
            )
        if is_instant and earliest < _YEAR_1900_US:
            yield f"column {name!r} has times before 1900, which may differ from those in Spark"
