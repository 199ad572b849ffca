"""Presents a replay in the terminal, as Markdown, as JSON or as a page."""

from __future__ import annotations

from pathlib import Path

from tondo.app.reports.files import write_report_file
from tondo.app.serving.replay.results import ReplayReport
from tondo.app.serving.replay.service.reports.page import render_html, summarize
from tondo.app.serving.replay.service.reports.text import format_markdown, format_report

__all__ = ["format_markdown", "format_report", "render_html", "summarize", "write_report"]


def write_report(path: Path, report: ReplayReport, show_values: bool = False) -> Path:
    """Writes a replay to an ``.html``, ``.md`` or ``.json`` file.

    Markdown has keys, request ids and the values of single rows only with ``show_values``.
    """
    return write_report_file(
        path,
        report,
        html=lambda: render_html(report),
        markdown=lambda: format_markdown(report, show_values=show_values),
    )
