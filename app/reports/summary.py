"""Shows a result in a few lines of text, or as an HTML fragment for a notebook.

The fragment has no style sheet and no script. It inherits the page's text color and background,
and its other colors are legible on light and dark ones.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from html import escape
from typing import TYPE_CHECKING

from tondo.app.reports.numbers import format_number
from tondo.app.reports.text import Table, shorten, to_terminal
from tondo.app.terminal.text import escape_control_chars

if TYPE_CHECKING:
    from tondo.app.reports.time_chart import TimeChart, TimeSeries

_COLORS = {"model": "#3f83e8", "other": "#cf7f1d", "reference": "#8a8f98"}
_MAX_TEXT_LINES, _MAX_LINE_LENGTH, _MAX_HTML_ROWS, _MAX_BARS = 10, 240, 50, 8
_MAX_UNWRAPPED_LENGTH = 30
_CELL_STYLE = "text-align:left;padding:.25em .7em;vertical-align:top"


@dataclass(frozen=True, slots=True)
class Summary:
    """A title, sentences and a table, all in plain text. Only HTML shows the chart.

    The text has ten lines at most, unless ``max_text_rows`` asks for more of the table.
    """

    title: str
    lines: Sequence[str] = ()
    table: Table | None = None
    chart: TimeChart | None = None
    max_text_rows: int = 0

    def text(self) -> str:
        """Formats the summary for ``repr``."""
        lines = [shorten(line, _MAX_LINE_LENGTH) for line in (self.title, *self.lines) if line]
        lines += to_terminal([self.table or ""]).splitlines()
        if len(lines) > (limit := _MAX_TEXT_LINES + self.max_text_rows):
            lines[limit - 1 :] = [f"… and {len(lines) - limit + 1:,} more lines"]
        return escape_control_chars("\n".join(lines))

    def html(self, figure: str = "") -> str:
        """Formats the summary for Jupyter. ``figure`` is HTML to show beside the table."""
        lines = "".join(f"<div>{_escape(line)}</div>" for line in self.lines if line)
        table = _draw_table(self.table) if self.table and self.table.rows else ""
        chart = "".join(_draw_chart(self.chart)) if self.chart else ""
        return (
            # These classes keep text between dollar signs from being typeset as a formula.
            '<div class="tex2jax_ignore mathjax_ignore" style="max-width:60em;line-height:1.5">'
            f"<div><strong>{_escape(self.title)}</strong></div>{lines}{chart}"
            '<div style="display:flex;flex-wrap:wrap;column-gap:2em;align-items:flex-start">'
            f"{table}{figure}</div></div>"
        )


def draw_bars(header: Sequence[str], values: Mapping[str, float]) -> str:
    """Returns an HTML table of the first values, each with a bar."""
    scale = max([0.0, *values.values()]) or 1.0
    rows = [
        [
            _escape(name),
            f'<span style="display:inline-block;height:.7em;width:{8 * max(value, 0) / scale:.2f}'
            f'em;background-color:{_COLORS["model"]}"></span> {format_number(value, like=scale)}',
        ]
        for name, value in values.items()
    ]
    return _html_table(header, rows, _MAX_BARS) if rows else ""


def _escape(text: str) -> str:
    return escape(escape_control_chars(text))


def _draw_table(table: Table) -> str:
    rows = [[_escape(cell).replace("\n", "<br>") for cell in row] for row in table.rows]
    return _html_table(table.header, rows, _MAX_HTML_ROWS)


def _html_table(header: Sequence[str], html_rows: list[list[str]], limit: int) -> str:
    if omitted := len(html_rows[limit:]):
        html_rows = [*html_rows[:limit], [f"… and {omitted:,} more", *[""] * len(header[1:])]]
    head = "".join(f'<th style="{_CELL_STYLE}">{_escape(name)}</th>' for name in header)
    body = "".join("<tr>" + "".join(map(_html_cell, row)) + "</tr>" for row in html_rows)
    return (
        '<table style="margin:.5em 0;table-layout:auto">'
        f"<thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>"
    )


def _html_cell(html: str) -> str:
    wrapping = ";white-space:nowrap" if len(html) <= _MAX_UNWRAPPED_LENGTH else ""
    return f'<td style="{_CELL_STYLE}{wrapping}">{html}</td>'


def _draw_chart(chart: TimeChart) -> Iterator[str]:
    yield f'<div style="margin-top:.6em">{_escape(chart.title)}:'
    for series in chart.series:
        yield f' &nbsp;<span style="color:{_COLORS[series.kind]}">━</span> {_escape(series.name)}'
    yield f'</div><div style="font-size:11px;padding:10px 0 24px {chart.margin + 2}ch">'
    yield f'<svg role="img" aria-label="{_escape(chart.title)}" fill="currentColor" '
    yield 'style="display:block;width:100%;max-width:680px;height:170px;overflow:visible">'
    for tick in chart.y.ticks():
        y, label = chart.up(tick), _escape(chart.y.text(tick))
        yield f'<line x2="100%" y1="{y}%" y2="{y}%" stroke="currentColor" opacity=".15"/>'
        yield f'<text x="-8" y="{y}%" dy="4" text-anchor="end">{label}</text>'
    for index in chart.ticks():
        x, label = chart.across(index), _escape(chart.labels[index])
        yield f'<text x="{x}%" y="100%" dy="17" text-anchor="middle">{label}</text>'
    for series in reversed(chart.series):
        yield f'<g color="{_COLORS[series.kind]}">{"".join(_draw_series(chart, series))}</g>'
    for index, tooltip in enumerate(chart.tooltips):
        yield f'<rect x="{chart.across(index - 0.5)}%" width="{chart.step:.2f}%" height="100%" '
        yield f'opacity="0"><title>{_escape(tooltip)}</title></rect>'
    yield f"</svg></div><div><small>{_escape(chart.reading)}</small></div>"


def _draw_series(chart: TimeChart, series: TimeSeries) -> Iterator[str]:
    if not series.bars:
        yield '<svg viewBox="0 0 100 100" preserveAspectRatio="none" overflow="visible">'
        yield f'<path d="{chart.band(series)}" opacity=".18"/><path d="{chart.line(series)}" '
        yield 'fill="none" stroke="currentColor" stroke-width="2" '
        yield 'vector-effect="non-scaling-stroke"/></svg>'
    for index, point in (each for run in series.runs() for each in run):
        y = chart.up(point.value)
        if series.bars:
            yield f'<rect x="{chart.across(index - 0.4)}%" width="{0.8 * chart.step:.2f}%" '
            yield f'y="{y}%" height="{100 - y:.2f}%"/>'
        else:
            yield f'<circle cx="{chart.across(index)}%" cy="{y}%" r="2.5"/>'
