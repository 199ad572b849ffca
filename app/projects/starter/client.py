"""``tondo.init``: the Python form of ``tondo init``."""

from __future__ import annotations

import os
import warnings
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from html import escape
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any, Unpack

from tondo.app.client.arguments import DurationLike, WrongType, format_duration_arg
from tondo.app.client.declarations import parameters_of
from tondo.app.client.display import Result
from tondo.app.client.input_files import as_paths
from tondo.app.client.python_wording import init_options_to_kwargs, reword_error
from tondo.app.errors import BadInput, TondoError
from tondo.app.projects.apply import load_library, load_model
from tondo.app.projects.starter.service.creating import init_project
from tondo.app.projects.starter.service.updating import read_digests, update_project
from tondo.features.findings.results import with_findings
from tondo.features.frames.files import write_frame
from tondo.features.frames.frame import has_unnamed_time_index, read_frame
from tondo.features.reading.files import source_paths
from tondo.features.reading.names import normalize_name
from tondo.features.system.boundary import boundary
from tondo.features.system.project_folders import model_files
from tondo.features.values.naming import did_you_mean
from tondo.training.drafting.options.arguments import skip_prompt

if TYPE_CHECKING:
    from tondo.app.client.methods import WrittenOptions
    from tondo.features.definitions.views import FeatureView, RequestView
    from tondo.training.drafting.read.table_files import TablePaths
    from tondo.training.drafting.write.report import DraftReport


class DraftProject(Result):
    """The decisions and findings of ``tondo.init``, with the objects in the project's files.

    Attributes:
        model: The model, with its feature service in ``model.services``.
        sources: The sources by name.
        views: The feature views and request views by name.
        data: The data files of each source.
    """

    def __init__(
        self,
        folder: Path,
        model_file: Path,
        report: DraftReport | None,
        kept: list[str],
        backups: dict[str, str],
    ) -> None:
        library, model = load_library(folder), load_model(folder / model_file)
        self.model = replace(model, services=(*library.services(), *model.services))
        self.sources = {source.name: source for source in library.sources()}
        views: list[FeatureView | RequestView] = [*library.views(), *library.request_views()]
        self.views = {view.name: view for view in views}
        self.data = {name: source_paths(folder.resolve(), name) for name in self.sources}
        summary = report.summary if report else {}
        result = {
            "project": str(folder),
            "family": model.family,
            "summary": {heading.lower(): text for heading, text in summary.items() if text},
            "assumptions": [*report.assumptions] if report else [],
            "kept": kept,
            "backups": backups,
            "findings": [],
        }
        super().__init__(with_findings(result, report.findings if report else ()))
        self._lines = [
            *(report.screen(folder) if report else ()),
            *([f"Kept your edits in {', '.join(kept)}."] if kept else ()),
            f"Created {model.family} in {folder}. See .model, .sources, .views and .data.",
        ]

    def __repr__(self) -> str:
        return "\n".join(self._lines)

    def _repr_html_(self) -> str:
        return f'<pre style="white-space: pre-wrap">{escape(repr(self))}</pre>'


@boundary
def init(
    folder: str | os.PathLike[str],
    data: Any = None,
    *,
    predict: str = "",
    next: DurationLike = "",
    where: str | Sequence[str] = (),
    every: DurationLike = "",
    time: str | Sequence[str] = (),
    ahead: DurationLike = "",
    key: str | Sequence[str] = (),
    link: str | Sequence[str] = (),
    keep: str | Sequence[str] = (),
    drop: str | Sequence[str] = (),
    label_delay: DurationLike = "",
    within: str | Sequence[str] = (),
    id: str | Sequence[str] = (),
    duplicates: str | Sequence[str] = (),
    answer: str = "",
    blank_is_no: bool = False,
    template: str = "classification",
    **written: Unpack[WrittenOptions],
) -> DraftProject:
    """Creates a project like ``tondo init``, and returns its model, sources, views and data.

    The keywords are the command's options, and a list repeats an option. Calling it again updates
    the project. A file that you edited is kept, or moved to a backup if the new draft changes it.

    Args:
        folder: The project's folder.
        data: A frame, paths, or a dictionary of frames and paths by table name. Without it, the
            project is a ``template`` with sample data.
        predict: The label column. With ``next``: event, churn, count or sum:COLUMN.
        **written: Parsing options, such as ``times="Europe/Berlin"``.
    """
    options: dict[str, Any] = {"predict": predict, "where": where, "time": time, "key": key}
    options |= {"link": link, "keep": keep, "drop": drop, "within": within, "id": id}
    options |= {"duplicates": duplicates, "answer": answer}
    options = {name: _to_strings(name, value) for name, value in options.items()}
    durations = {"next": next, "every": every, "ahead": ahead, "label_delay": label_delay}
    options |= {name: format_duration_arg(value) for name, value in durations.items()}
    options["blank_is_no"] = blank_is_no
    formats = [each.name for each in parameters_of("Written")]
    for name in written.keys() - formats:
        hint = did_you_mean(name, [*options, *formats], "options")
        raise WrongType(f"init has no option {name}=", hint)
    options |= {"horizon": options.pop("next"), "ids": options.pop("id")}
    project = _write_project(Path(folder), data, options, written, template)
    for name, backup in project["backups"].items():
        warnings.warn(f"the new draft replaces {name}; your version is in {backup}", stacklevel=3)
    return project


def _to_strings(name: str, value: Any) -> str | list[str]:
    if value is None or isinstance(value, str):
        return value or ""
    is_repeatable = name not in ("predict", "answer")
    items = value.tolist() if hasattr(type(value), "tolist") else value  # such as frame.columns
    if is_repeatable and isinstance(items, list | tuple | set):
        return [*map(str, items)]
    hint = f"Pass a string{' or a list of strings' * is_repeatable}, as on the command line."
    raise WrongType(f"{name}= cannot be of type {type(value).__name__}", hint)


def _write_project(
    folder: Path, data: Any, options: Mapping[str, Any], written: Mapping[str, Any], template: str
) -> DraftProject:
    """Drafts in a temporary folder first, so that an error leaves an earlier project as it is."""
    read_digests(folder)  # refuse before the slow part
    # A template's sample data ends at midnight, so that a repeated cell gets the same rows.
    today = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
    with TemporaryDirectory() as scratch:
        draft = Path(scratch, "draft", folder.resolve().name)
        paths = _table_paths(data, folder, Path(scratch), has_time=bool(options["time"]))
        try:
            report = init_project(
                draft,
                paths,
                options,
                written=written,
                template=template,
                now=today,
                ask=skip_prompt,
            )
        except TondoError as error:
            reword_error(error, *map(init_options_to_kwargs, (error.what, error.hint)))
            raise
        (model_file,) = model_files(draft)
        kept, backups = update_project(folder, draft)
    report = report and report.reworded(init_options_to_kwargs)
    return DraftProject(folder, model_file.relative_to(draft), report, kept, backups)


def _table_paths(data: Any, folder: Path, scratch: Path, *, has_time: bool) -> TablePaths:
    """Returns the files of ``data``, after writing its frames to ``scratch``."""
    if data is None or as_paths(data):
        return _input_paths(data, folder)
    tables = data if isinstance(data, Mapping) else {f"{folder.resolve().name}_data": data}
    if not tables:
        raise BadInput("data= has no tables", "Pass a frame, or frames by name.")
    paths = {}
    for name, rows in tables.items():
        if not (isinstance(name, str) and name.isascii() and normalize_name(name)):
            hint = "Use only the letters a to z, digits and underscores."
            raise BadInput(f"{name!r} is not a valid table name", hint)
        if has_unnamed_time_index(rows) and not has_time:
            hint = "Name it with frame.rename_axis('time'), or drop it with reset_index(drop=True)."
            raise BadInput(f"the index of {name} has times, but no name", hint)
        paths[name] = _input_paths(rows, folder)
        if not paths[name]:
            (table_folder := scratch / str(len(paths))).mkdir()
            file = write_frame(read_frame(rows), table_folder)
            paths[name] = [file.rename(file.with_stem(normalize_name(name)))]
    return paths


def _input_paths(rows: Any, folder: Path) -> list[Path]:
    for path in (paths := as_paths(rows)):
        if path.resolve().is_relative_to(folder.resolve()):
            raise BadInput(
                f"{path} is inside the project, whose files init replaces",
                "Pass the original data, or choose a new folder.",
            )
    return paths
