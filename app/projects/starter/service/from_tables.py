"""Implements ``tondo init --data``: drafts a project, and writes it into a folder."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tondo.app.projects.starter.service.gitignore import write_gitignore
from tondo.app.projects.starter.service.rollback import undone_on_error
from tondo.app.terminal.text import escape_control_chars
from tondo.training.drafting.project import draft_project
from tondo.training.drafting.read.table_files import TablePaths
from tondo.training.drafting.write.report import REPORT_FILE, DraftReport


def create_from_tables(
    folder: Path, name: str, data: TablePaths, predict: str, **typed: Any
) -> DraftReport:
    """Generates a project, copies the data into it and returns a report.

    ``typed`` are the other fields of ``InitArguments``. Raises BadInput or NotFound before writing
    anything if the input is invalid.
    """
    project = draft_project(name, data, predict, **typed)
    report = "".join(f"{escape_control_chars(line)}\n" for line in project.report)
    with undone_on_error(folder):
        project.write(folder)
        (folder / REPORT_FILE).write_text(report, "utf-8")
        write_gitignore(folder, has_own_data=True)
    return project.report
