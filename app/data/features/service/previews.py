"""Previews of files before they are ingested."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path
from typing import Any

from tondo.app.data.features.results.loading import FilePreview
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.times import format_time
from tondo.features.definitions.sources import Source
from tondo.features.offline.tables.lake_events import with_table_schema
from tondo.features.reading.files import list_data_files
from tondo.features.reading.format import Format
from tondo.features.reading.preview import preview, suggested_rules, suggested_schema
from tondo.features.values.timestamps import to_epoch_micros


def preview_file(
    platform: OfflineStores,
    path: Path,
    format: Format,
    source: Source | None = None,
    row_limit: int = 3,
) -> FilePreview:
    """Previews a file, or a folder's first file. Suggests a schema if no source provides one."""
    files = list_data_files([path])
    schema = None
    if source is not None:
        format = format.over(source.format)
        if source.schema is not None or source.table in platform.lake().tables():
            schema = with_table_schema(source, platform.lake()).given_columns
    result = preview(files[0], format, schema, row_limit)
    suffix = f" (the first of {len(files):,} files)" if len(files) > 1 else ""
    return {
        "file": f"{files[0].name}{suffix}",
        "form": result.form,
        "columns": [
            {
                "name": column.name,
                "type": column.type,
                "values": [_to_json_value(value) for value in column.values],
                "why": column.why,
                "hint": column.hint,
            }
            for column in result.columns
        ],
        "schema": "" if schema is not None else suggested_schema(result.columns),
        "expect": suggested_rules(result.columns),
    }


def _to_json_value(value: Any) -> Any:
    """Makes a value JSON-serializable. Timestamps are formatted in UTC."""
    if isinstance(value, datetime) and value.tzinfo is not None:
        return format_time(to_epoch_micros(value))
    return value if isinstance(value, bool | float | int | list | str | None) else str(value)
