"""Captures a model: its definition as data, and the files that are needed to train it."""

from __future__ import annotations

import ast
import shutil
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from tondo.app.catalog.model_differences import CODE_FIELD, format_definition_changes
from tondo.app.errors import DefinitionError
from tondo.app.projects.apply.service.loading.execution import run_file
from tondo.app.projects.apply.service.loading.sent_files import (
    find_named_files,
    list_uploaded_files,
)
from tondo.features.system.project_folders import PROJECT_FILE, PROJECT_FILES, find_import_roots
from tondo.features.user_code.bundles import (
    MAX_BUNDLE_BYTES,
    MAX_BUNDLE_FILES,
    MAX_CODE_BYTES,
    Bundle,
    build_manifest,
    file_digest,
)
from tondo.features.user_code.capture.resources import ignore_missing_files
from tondo.features.user_code.clock_calls import reads_clock
from tondo.training.caching.code import CodeTracer, locate_definition
from tondo.training.canvas import CanvasModel
from tondo.training.definition.description import ModelDescriber

_FILE_READERS = frozenset({"__file__", "custom_model"})
"""Code without these names cannot find its project's files, since a job runs in another folder."""
_DOCUMENT_SUFFIXES = (".ipynb", ".md", ".pyc", ".rst")


@dataclass(frozen=True, slots=True)
class ModelCode:
    """A model's definition, and its modules and data files by their path in ``project``.

    Modules are whole, so that they run as they do in the project. The definition has digests of
    only the statements that the model's functions use.
    """

    definition: dict[str, Any]
    project: Path
    entry: str
    files: Mapping[str, Path]
    reads_files: bool

    def bundle(self) -> Bundle:
        """Returns the bundle of the files. Raises DefinitionError if it is too large."""
        sizes = {name: file.stat().st_size for name, file in self.files.items()}
        if sum(sizes.values()) > MAX_BUNDLE_BYTES or len(sizes) > MAX_BUNDLE_FILES:
            raise DefinitionError(
                f"{self.project / self.entry}: a model's files are limited to "
                f"{MAX_BUNDLE_BYTES / 1e9:g} GB in {MAX_BUNDLE_FILES:,} files",
                f"Move files such as {max(sizes, key=sizes.__getitem__)} out of the project, and "
                "read them by their absolute path.",
            )
        code, room = dict[str, str](), MAX_CODE_BYTES
        for name, file in self.files.items():
            if file.suffix.lower() == ".py" and sizes[name] <= room:
                with suppress(SyntaxError, ValueError):  # it is then stored as a data file
                    ast.parse(content := file.read_bytes())
                    code[name], room = content.decode(), room - len(content)
        files = {name: file for name, file in self.files.items() if name not in code}
        return Bundle(build_manifest(f"{self.entry}:MODEL", None, (), code, files), code, files)

    def check_copy(self) -> None:
        """Raises DefinitionError unless these files alone define the same model elsewhere."""
        if not self.reads_files:
            return
        with TemporaryDirectory(prefix="tondo-model-") as temporary:
            folder = Path(temporary).resolve() / "project"
            for name, file in self.files.items():
                (folder / name).parent.mkdir(parents=True, exist_ok=True)
                if file.suffix.lower() == ".py":  # its __file__ must not lead back to the project
                    shutil.copyfile(file, folder / name)
                else:
                    (folder / name).symlink_to(file)
            (folder / PROJECT_FILE).touch()
            try:
                with ignore_missing_files():
                    copy = capture_model(run_file(folder / self.entry).MODEL, folder / self.entry)
                problem = "; ".join(format_definition_changes(self.definition, copy.definition))
            except DefinitionError as error:
                problem = error.what.replace(f"{folder}/", "")
        if problem:
            raise DefinitionError(
                f"{self.project / self.entry} cannot be stored for its schedules, because it "
                f"depends on files that would not be copied: {problem}",
                "Keep them in the project and name them in the code. Read hidden files, and those "
                "outside the project, by their absolute path.",
            )


def capture_model(model: CanvasModel, file: Path) -> ModelCode:
    """Describes the model that ``file`` defines, and finds its files. This runs no code."""
    file = file.parent.resolve() / file.name
    roots = find_import_roots(file)
    project = min(roots[1], *file.parents[2:3] or roots, key=lambda folder: len(folder.parts))
    imported, reachable, used = CodeTracer(roots), CodeTracer(roots), CodeTracer(roots)
    imported.follow_imports(file)
    reachable.follow(file, "MODEL")
    describer = ModelDescriber(project)
    definition = describer.describe(model)
    for function in describer.functions:
        used.follow(*locate_definition(function, file))
    if _reads_clock(reachable, imported, describer):
        # Each run computes its own times, so it is the code that was applied.
        definition, used = ModelDescriber(project, hides_times=True).describe(model), reachable
    elif describer.has_opaque_values:
        used = reachable
    reads_files = not _FILE_READERS.isdisjoint(imported.names())
    data_files = {*_data_files(imported, file, project)} if reads_files else set()
    used_files = data_files.intersection(
        _data_files(reachable, file, project) if data_files else ()
    )
    digests = {path: file_digest(path) for path in used_files - {*imported.statements()}}
    digests |= used.module_digests()
    if digests:
        code = {path.relative_to(project).as_posix(): each[:12] for path, each in digests.items()}
        definition[CODE_FIELD] = dict(sorted(code.items()))
    paths = [file, *sorted({*imported.statements(), *data_files})]
    files = {path.relative_to(project).as_posix(): path for path in paths}
    return ModelCode(definition, project, file.relative_to(project).as_posix(), files, reads_files)


def _reads_clock(reachable: CodeTracer, imported: CodeTracer, describer: ModelDescriber) -> bool:
    """Whether the clock may affect the model's fields. Its steps may read it for other reasons."""
    names = {getattr(function, "__name__", "") for function in describer.functions}
    modules = imported.statements()
    return any(
        reads_clock(
            (each for each in nodes if getattr(each, "name", None) not in names), modules[p]
        )
        for p, nodes in reachable.statements().items()
    )


def _data_files(tracer: CodeTracer, file: Path, project: Path) -> Iterator[Path]:
    """Yields the files that the code names, and those in the model's folder if it can find them."""
    files = set[Path]()
    for path, statements in tracer.statements().items():
        files |= find_named_files(statements, path.parent, project)
    if "__file__" in tracer.names(file.parent):
        neighbors = (file.parent / name for name in list_uploaded_files(file.parent))
        files |= {path for path in neighbors if path.suffix.lower() not in _DOCUMENT_SUFFIXES}
    yield from files - {project / name for name in PROJECT_FILES}
