"""Writes the project: its code, its resources, its data and the report."""

from __future__ import annotations

import json
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import pyarrow.parquet as pq

from tondo.features.errors import BadInput
from tondo.features.system.files import is_partition
from tondo.features.system.privacy import make_private
from tondo.training.drafting.draft import Draft
from tondo.training.drafting.events.features import SHARED_NAMES, render_label
from tondo.training.drafting.events.stage import EventDraft
from tondo.training.drafting.tables import Table
from tondo.training.drafting.write.definitions_file import DefinitionsFile
from tondo.training.drafting.write.first_test import render_column_test, render_event_test
from tondo.training.drafting.write.model_file import render_column_model, render_event_model
from tondo.training.drafting.write.prepare_file import RAW_FOLDER, PrepareFile
from tondo.training.drafting.write.report import DraftReport


def column_files(draft: Draft, project: str) -> dict[str, str]:
    """Returns the Python files of a project that predicts a label column, by path."""
    definitions = DefinitionsFile(draft)
    views = definitions.view_names
    return {
        "definitions.py": definitions.render(),
        f"models/{draft.name}/model.py": render_column_model(draft, project, views),
        "test_definitions.py": render_column_test(draft, views),
    }


def event_files(events: EventDraft, project: str) -> dict[str, str]:
    """Returns the Python files of a project whose label is computed from events, by path."""
    draft, label = events.draft, events.label
    definitions = DefinitionsFile(draft, [label.name, *SHARED_NAMES])
    names, entity = definitions.source_names, definitions.define_entity(draft.features.views[0])
    has_lines = draft.main.name != label.table.name
    return {
        "definitions.py": definitions.render(
            render_label(label, names[label.table.name], entity, has_lines=has_lines)
        ),
        f"models/{draft.name}/model.py": render_event_model(
            events, project, names[draft.main.name]
        ),
        "test_definitions.py": render_event_test(label, definitions.view_names[0]),
    }


@dataclass(frozen=True, slots=True)
class DraftedProject:
    """A project's files by path, its tables, the inputs of its prepare.py, and the report."""

    files: Mapping[str, str]
    tables: Sequence[Table]
    raw_tables: Sequence[Table]
    report: DraftReport

    def write(self, folder: Path) -> None:
        """Writes the files and the data into a folder."""
        for path, text in self.files.items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / path).write_text(text, "utf-8")
        (folder / "data").mkdir()
        for table in self.tables:
            if table.changes:
                pq.write_table(table.to_arrow(), folder / "data" / f"{table.name}.parquet")
            else:
                _copy_files(table, folder / "data")
        for table in self.raw_tables:
            _copy_files(table, folder / RAW_FOLDER)
        for file in (*(folder / "data").rglob("*"), *(folder / RAW_FOLDER).rglob("*")):
            make_private(file)


def assemble_project(
    project: str,
    draft: Draft,
    code: Mapping[str, str],
    report: DraftReport,
    read_tables: Sequence[Table],
    distinct_tables: Sequence[Table],
) -> DraftedProject:
    """Adds the other files to the code. Raises BadInput for a table that cannot be used."""
    tables = [table for table, _ in draft.sources().values()]
    for table in tables:
        _require_writable(table)
    script = PrepareFile([table for table in tables if table.changes], read_tables, distinct_tables)
    files = {
        **code,
        **(script.files if script.inputs else {}),
        "deployment.yaml": _DEPLOYMENT_TEMPLATE.format(
            name=draft.name, family=f"{project}.{draft.name}"
        ),
        "project.yaml": _PROJECT_TEMPLATE.format(
            project=project, question=json.dumps(draft.description)
        ),
    }
    return DraftedProject(files, tables, script.inputs, report)


def _require_writable(table: Table) -> None:
    if not table.name.isascii():
        raise BadInput(
            f"{table.name} is not a valid source name: only ASCII is allowed",
            f"Rename {table.path} using only the letters a to z, digits and underscores.",
        )
    if table.changes and not table.is_complete:
        raise BadInput(
            f"table {table.name} is too large to prepare automatically: the project needs a copy "
            f"that {' and '.join(table.changes)}",
            "Make that change in the file, or start with a subset of its rows.",
        )


def _copy_files(table: Table, folder: Path) -> None:
    """Copies a table's files to where ``deploy`` and prepare.py find them."""
    copies = [folder / table.name / path for path in table.relative_paths()]
    if len(table.files) == 1 and not is_partition(table.files[0].absolute().parent):
        copies = [folder / f"{table.name}{''.join(table.files[0].suffixes)}"]
    for path, copy in zip(table.files, copies, strict=True):
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, copy)


_DEPLOYMENT_TEMPLATE = """\
apiVersion: tondo/v1
kind: Deployment
metadata:
  name: {name}
spec:
  family: {family}
  version: "@champion"
  model: {name}
"""
_PROJECT_TEMPLATE = """\
apiVersion: tondo/v1
kind: Project
metadata:
  name: {project}
  description: {question}
"""
