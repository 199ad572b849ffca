"""Result types for the Python API: dicts and lists that render as tables in notebooks."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextvars import ContextVar
from functools import partial
from html import escape
from typing import TYPE_CHECKING, Any, cast

from tondo.app.terminal.text import align_columns, format_cell, format_yaml, to_json_types
from tondo.features.findings.reporting import FindingError, report_findings
from tondo.features.findings.results import read_findings
from tondo.features.findings.severities import with_project_severities
from tondo.features.values.project_file import read_project_section

if TYPE_CHECKING:
    import pandas as pd
    import pyarrow as pa


in_cli_command: ContextVar[bool] = ContextVar("tondo_notes", default=False)
"""True while a CLI command is running."""


class Result(dict[str, Any]):
    """An operation's result, as a dict with the same keys as the CLI's ``-o json`` output."""

    def __repr__(self) -> str:
        return format_yaml(self)

    def _repr_html_(self) -> str:
        rows = "".join(
            f"<tr><th>{escape(str(k))}</th><td>{_render_value(v)}</td></tr>"
            for k, v in self.items()
        )
        return f"<table>{rows}</table>"


def as_result[Row: Mapping[str, Any]](data: Row, wrap: Callable[[Any], Result] = Result) -> Row:
    """Reports the data's findings, and wraps it in a ``Result`` that keeps its static type."""
    result = wrap(with_project_severities(data, partial(read_project_section, "spec")))
    try:
        report_findings(read_findings(result))
    except FindingError as error:
        error.result = result
        raise
    return cast(Row, result)


def to_frame(rows: Iterable[Mapping[str, Any]]) -> pd.DataFrame:
    """Converts rows of plain values to a pandas DataFrame."""
    import pandas as pd

    return pd.DataFrame(list(rows))


class Listing[Row: Mapping[str, Any]](list[Row]):
    """A list of result rows that pandas, Polars and DuckDB can read as a table."""

    def to_arrow(self) -> pa.Table:
        """Converts the rows to an Arrow table. Nested values of mixed types become strings."""
        import pyarrow as pa

        from tondo.features.frames.frame import read_frame

        return pa.table(
            {column.name: column.values for column in read_frame(to_json_types(self)).columns}
        )

    def to_pandas(self) -> Any:
        """Converts the rows to a pandas DataFrame."""
        return self.to_arrow().to_pandas()

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        return self.to_arrow().__arrow_c_stream__(requested_schema)

    def __repr__(self) -> str:
        names = self._column_names()
        lines = align_columns([names, *([format_cell(row.get(n)) for n in names] for row in self)])
        return "\n".join(lines) if self else "nothing"

    def _repr_html_(self) -> str:
        names = self._column_names()
        header_cells = "".join(f"<th>{escape(name)}</th>" for name in names)
        body = "".join(f"<tr>{_render_cells(row.get(name) for name in names)}</tr>" for row in self)
        return f"<table><thead><tr>{header_cells}</tr></thead><tbody>{body}</tbody></table>"

    def _column_names(self) -> list[str]:
        return list(dict.fromkeys(name for row in self for name in row))


def _render_cells(values: Iterable[Any]) -> str:
    return "".join(f"<td>{_render_value(value)}</td>" for value in values)


def _render_value(value: Any) -> str:
    """Renders a value as HTML, using YAML for nested data."""
    is_nested = isinstance(value, Mapping | list) and value
    if isinstance(value, list) and all(isinstance(each, int | float) for each in value):
        is_nested = False  # the dash of a YAML list would look like a minus sign
    text = format_yaml(value) if is_nested else format_cell(value)
    return f"<pre>{escape(text)}</pre>" if is_nested else escape(text)
