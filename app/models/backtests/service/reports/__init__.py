"""Presents a backtest in the terminal, as Markdown, as JSON or as a page."""

from __future__ import annotations

from pathlib import Path

from tondo.app.models.backtests.service.reports.page import render_html, summarize
from tondo.app.models.backtests.service.reports.text import format_markdown, format_report
from tondo.app.reports.files import write_report_file
from tondo.training.backtest.results import BacktestResult

__all__ = ["format_markdown", "format_report", "render_html", "summarize", "write_report"]


def write_report(path: Path, result: BacktestResult) -> Path:
    """Writes a backtest to an ``.html``, ``.md`` or ``.json`` file."""
    return write_report_file(
        path, result, html=lambda: render_html(result), markdown=lambda: format_markdown(result)
    )
