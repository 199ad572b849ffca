"""The ``tondo features stats`` command and its table output."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client
from tondo.app.terminal.output import Output, OutputOption, show_result
from tondo.app.terminal.text import align_columns, format_count, format_short_time
from tondo.app.times import format_time

if TYPE_CHECKING:
    from tondo.app.data.features.results.statistics import (
        ComputedStatistics,
        FeatureValueStatistics,
        LatestStatistics,
    )

_SPARKLINE_CHARS = "▁▂▃▄▅▆▇█"
_MAX_VALUE_CHARS = 24
_TABLE_HEADER = [
    "FEATURE",
    "TYPE",
    "MISSING",
    "DISTINCT",
    "MIN",
    "MEDIAN",
    "MEAN",
    "MAX",
    "DISTRIBUTION",
]


@with_options("stats")
def stats(
    view: Annotated[str, typer.Argument(help="The name of the feature view.")],
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Compute and store statistics of a view's features."""
    result = current_client().stats(view, **options)
    show_result(result, output, lambda: format_statistics(result))


def format_statistics(statistics: ComputedStatistics | LatestStatistics) -> str:
    """Formats statistics as a title and a table with one histogram per feature."""
    time_range = " to ".join(
        dict.fromkeys(
            [format_short_time(statistics["start"]), format_short_time(statistics["until"])]
        )
    )
    title = f"{format_count(statistics['rows'], 'event')} from {statistics['table']}"
    title += f", {time_range}" if statistics["rows"] else ""
    stale_note = (
        "" if statistics.get("current", True) else "; the view's definition has changed since then"
    )
    title = f"{title}; computed {format_short_time(statistics['at'])}{stale_note}"
    return "\n".join(
        [title, *align_columns([_TABLE_HEADER, *map(_format_row, statistics["features"])])]
    )


def _format_row(feature: FeatureValueStatistics) -> list[str]:
    distinct_cell = "-" if feature["distinct"] is None else f"{feature['distinct']:,}"
    median = (feature["quantiles"] or {}).get("0.5")
    numbers = (feature["minimum"], median, feature["mean"], feature["maximum"])
    number_cells = [_format_number(number, feature["dtype"]) for number in numbers]
    missing_cell = _format_percent(feature["missing"], feature["rows"])
    return [
        feature["feature"],
        feature["dtype"],
        missing_cell,
        distinct_cell,
        *number_cells,
        _format_distribution(feature),
    ]


def _format_percent(count: int, total: int) -> str:
    """Formats a percentage, without ever rounding to 0% or 100%."""
    if count in (0, total):
        return f"{count / total:.0%}" if total else "-"
    fraction = count / total
    return "<0.1%" if fraction < 0.001 else ">99.9%" if fraction > 0.999 else f"{fraction:.1%}"


def _format_number(number: float | None, dtype: str) -> str:
    if number is None:
        return "-"
    if dtype == "time":
        return format_short_time(format_time(int(number)))
    return f"{number:,.0f}" if 1e3 <= abs(number) < 1e15 else f"{number:.4g}"


def _format_distribution(feature: FeatureValueStatistics) -> str:
    """Summarizes a feature's distribution as a sparkline, top values or list lengths."""
    row_count, parts = feature["rows"], []
    if feature["counts"]:
        parts.append(render_sparkline(feature["counts"]))
    if feature["nan"]:
        parts.append(f"NaN {_format_percent(feature['nan'], row_count)}")
    parts += [
        f"{_format_value(v)} {_format_percent(n, row_count)}"
        for v, n in (feature["frequent"] or [])[:3]
    ]
    if items := feature.get("items"):  # older releases did not store this field
        parts.append(f"items: {' to '.join(str(n) for n in dict.fromkeys(items))}")
    return ", ".join(parts)


def _format_value(value: str | bool) -> str:
    """Formats a value on one line, truncating it if needed."""
    text = " ".join(value.split()) if isinstance(value, str) else str(value).lower()
    return f"{text[:_MAX_VALUE_CHARS]}…" if len(text) > _MAX_VALUE_CHARS else text or '""'


def render_sparkline(counts: Sequence[int]) -> str:
    """Renders counts as a sparkline. Zero counts are rendered as spaces."""
    max_count = max(counts)
    return "".join(
        _SPARKLINE_CHARS[-(-8 * count // max_count) - 1] if count else " " for count in counts
    )
