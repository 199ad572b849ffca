"""Reads pandas periods as strings such as 2025-03, instead of the stored ordinals."""

from __future__ import annotations

import json

import pyarrow as pa
import pyarrow.compute as pc

_PERIOD_EXTENSION_NAME = "pandas.period"


def with_periods_as_strings(schema: pa.Schema) -> pa.Schema:
    """Returns the schema with pandas period fields changed to strings."""
    return pa.schema([pa.field(f.name, pa.string()) if _period_frequency(f) else f for f in schema])


def periods_as_text(batch: pa.RecordBatch) -> pa.RecordBatch:
    """Converts a batch's pandas period columns to strings."""
    for index, field in enumerate(batch.schema):
        if frequency := _period_frequency(field):
            import pandas as pd

            column = batch.column(index)
            ordinals = pc.dictionary_encode(getattr(column, "storage", column))
            periods = (pd.Period(ordinal=n, freq=frequency) for n in ordinals.dictionary.tolist())
            strings = pa.array(map(str, periods), pa.string()).take(ordinals.indices)
            batch = batch.set_column(index, field.name, strings)
    return batch


def _period_frequency(field: pa.Field) -> str | None:
    if getattr(field.type, "extension_name", "") == _PERIOD_EXTENSION_NAME:
        return str(field.type.freq)
    # Until pandas has registered its types in this process, only the metadata shows them.
    metadata = field.metadata or {}
    if metadata.get(b"ARROW:extension:name") == _PERIOD_EXTENSION_NAME.encode():
        return str(json.loads(metadata[b"ARROW:extension:metadata"])["freq"])
    return None
