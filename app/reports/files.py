"""Writes a report in the format that its file name asks for."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from tondo.app.errors import Usage
from tondo.app.terminal.text import escape_control_chars, format_json


def check_report_path(path: Path) -> None:
    """Raises Usage if a report cannot be written to ``path``. Call it before any long work."""
    if path.is_dir():
        raise Usage(f"{path} is a folder", f"Name a file, such as {path / 'report.html'}.")
    if path.suffix.lower() not in (".html", ".md", ".json"):
        raise Usage(
            f"unknown report format: {path}", "Use a file name that ends in .html, .md or .json."
        )
    if not path.parent.is_dir():
        raise Usage(f"folder {path.parent} not found", "Create it, or choose another path.")


def write_report_file(
    path: Path, data: object, *, html: Callable[[], str], markdown: Callable[[], str]
) -> Path:
    """Atomically writes a page, Markdown, or ``data`` as JSON."""
    from tondo.features.offline.outputs import atomic_output

    check_report_path(path)
    render = {".html": html, ".md": markdown}.get(path.suffix.lower())
    text = escape_control_chars(render()) if render else format_json(data)
    with atomic_output(path) as temp_path:
        temp_path.write_text(f"{text}\n", encoding="utf-8")
    return path
