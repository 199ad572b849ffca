"""Assembles the project: its code, its resources and its data."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import pyarrow.parquet as pq

from tondo.features.definitions.views import Definition
from tondo.features.errors import BadInput
from tondo.features.system.files import is_partition
from tondo.features.system.privacy import make_private
from tondo.features.system.project_folders import PROJECT_FILE
from tondo.training.canvas import CanvasModel
from tondo.training.drafting.define.definitions import DraftDefinitions
from tondo.training.drafting.define.model import (
    define_column_model,
    define_event_model,
    define_label,
)
from tondo.training.drafting.draft import Draft
from tondo.training.drafting.events.features import SHARED_NAMES
from tondo.training.drafting.events.stage import EventDraft
from tondo.training.drafting.tables import Table
from tondo.training.drafting.write.first_test import render_column_test, render_event_test
from tondo.training.drafting.write.prepare_file import RAW_FOLDER, PrepareFile
from tondo.training.drafting.write.report import DraftReport
from tondo.training.writing.folder import write_files
from tondo.training.writing.project_code import ProjectCode, Statement
from tondo.training.writing.resources import DEPLOYMENT_FILE, champion_spec, resource_text


@dataclass(frozen=True, slots=True)
class DraftedProject:
    """A project that has not been written yet.

    Attributes:
        files: The content of each file, or the data file to copy, by path.
        prepared_tables: The tables that differ from their files, and are written as Parquet.
    """

    definitions: Sequence[Definition]
    model: CanvasModel
    report: DraftReport
    files: Mapping[str, bytes | Path]
    prepared_tables: Sequence[Table]

    def write(self, folder: Path) -> None:
        """Writes the files and the data into a folder."""
        (folder / "data").mkdir(parents=True)
        write_files(folder, self.files, overwrite=True)
        for table in self.prepared_tables:
            pq.write_table(table.to_arrow(), folder / "data" / f"{table.name}.parquet")
        for file in (*(folder / "data").rglob("*"), *(folder / RAW_FOLDER).rglob("*")):
            make_private(file)


def assemble_project(
    project: str,
    result: Draft | EventDraft,
    report: DraftReport,
    read_tables: Sequence[Table],
    distinct_tables: Sequence[Table],
) -> DraftedProject:
    """Creates the objects and their files. Raises BadInput for a table that cannot be used."""
    draft = result if isinstance(result, Draft) else result.draft
    tables = [table for table, _ in draft.sources().values()]
    for table in tables:
        _require_writable(table)
    statements, model, test = (
        _column_objects(result, project)
        if isinstance(result, Draft)
        else _event_objects(result, project)
    )
    code = ProjectCode([*statements, model], docstring=f"Features for predicting {draft.name}.")
    prepared = [table for table in tables if table.changes]
    script = PrepareFile(prepared, read_tables, distinct_tables)
    texts = {"test_definitions.py": test, **(script.files if script.inputs else {})}
    spec = champion_spec(draft.name, model.value.family)
    files = {
        **code.files,
        **{path: text.encode() for path, text in texts.items()},
        DEPLOYMENT_FILE: resource_text("Deployment", draft.name, spec),
        PROJECT_FILE: resource_text("Project", project, {}, description=draft.description),
        **_copies([table for table in tables if not table.changes], "data"),
        **_copies(script.inputs, RAW_FOLDER),
    }
    return DraftedProject([*code.definitions.values()], model.value, report, files, prepared)


def _column_objects(draft: Draft, project: str) -> tuple[list[Statement], Statement, str]:
    """Returns the definitions, the model and the first test for predicting a label column."""
    definitions = DraftDefinitions(draft)
    model = define_column_model(draft, project, definitions)
    return definitions.statements(), model, render_column_test(draft, definitions.views)


def _event_objects(events: EventDraft, project: str) -> tuple[list[Statement], Statement, str]:
    """Returns the definitions, the model and the first test for a label computed from events."""
    definitions = DraftDefinitions(events.draft, [events.label.name, *SHARED_NAMES])
    label = define_label(events, definitions)
    model = define_event_model(events, project, definitions, label.value)
    test = render_event_test(events.label, definitions.views[0].name)
    return definitions.statements(label), model, test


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


def _copies(tables: Sequence[Table], folder: str) -> dict[str, Path]:
    """Returns the tables' files by the paths at which ``deploy`` and prepare.py find them."""
    copies: dict[str, Path] = {}
    for table in tables:
        paths = [f"{folder}/{table.name}/{path}" for path in table.relative_paths()]
        if len(table.files) == 1 and not is_partition(table.files[0].absolute().parent):
            paths = [f"{folder}/{table.name}{''.join(table.files[0].suffixes)}"]
        copies |= zip(paths, table.files, strict=True)
    return copies
