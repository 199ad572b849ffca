"""Turns definition and model objects into the files of a project."""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml

from tondo.app.catalog.resources import make
from tondo.app.errors import BadInput, Conflict, DefinitionError
from tondo.app.projects.service.writing.project_code import ProjectCode
from tondo.features.definitions.user_code import code_digests
from tondo.features.definitions.views import Definition
from tondo.features.system.project_folders import PROJECT_FILE
from tondo.features.user_code.bundles import file_digest
from tondo.training.canvas import CanvasModel


def project_files(
    name: str, objects: Sequence[Definition | CanvasModel], *, deployments: bool = True
) -> dict[str, bytes | Path]:
    """Returns a project's files by relative path: their content, or a file to copy.

    The files define the objects and their dependencies, which is checked by running them. Raises
    DefinitionError if an object cannot be written exactly.

    Args:
        name: The project's name, or "" to omit ``project.yaml``.
        objects: Definitions and models.
        deployments: Whether to add a deployment of each model's champion.
    """
    for each in objects:
        if not isinstance(each, Definition | CanvasModel):
            raise BadInput(
                f"a project cannot hold a value of type {type(each).__name__}",
                "Pass entities, sources, views, services or models. A label belongs to a model.",
            )
    code = _checked_code(objects)
    files = dict(code.files)
    if name:
        files[PROJECT_FILE] = _document("Project", name, {})
    if deployments and code.models:
        documents = (_deployment(folder, model) for folder, model in code.models.items())
        files["deployment.yaml"] = b"---\n".join(documents)
    return dict(sorted(files.items()))


def _checked_code(objects: Sequence[Definition | CanvasModel]) -> ProjectCode:
    """Writes the code, and again with bundles for the functions that changed as modules."""
    verbatim: set[str] = set()
    while True:
        code = ProjectCode(objects, verbatim)
        modules = code.functions.digests
        try:
            differences = code.differences()
        except DefinitionError:
            if not modules:
                raise
            verbatim |= modules
            continue
        if not differences:
            return code
        if not modules:
            subject, field, *_ = differences[0]
            raise DefinitionError(
                f"{subject} cannot be written as code, because its {field}= would change",
                f"Use plain Python values in {field}=, or define it in a project's files.",
            )
        changed = (code_digests(each.original) - code_digests(each.loaded) for each in differences)
        verbatim |= modules & set().union(*changed) or modules


def _deployment(problem: str, model: CanvasModel) -> bytes:
    name = problem.strip("_")
    spec = {"family": model.family, "version": "@champion", "model": name}
    description = f'Serves the champion of {model.family} as "{name}".'
    return _document("Deployment", name, spec, description=description)


def _document(kind: str, name: str, spec: Mapping[str, Any], **metadata: str) -> bytes:
    make(kind, name, spec)  # validates it
    document = {"apiVersion": "tondo/v1", "kind": kind, "metadata": {"name": name, **metadata}}
    text = yaml.safe_dump(
        {**document, "spec": spec} if spec else document, sort_keys=False, width=100
    )
    return text.encode()


def write_files(
    folder: Path, files: Mapping[str, bytes | Path], *, overwrite: bool = False
) -> list[Path]:
    """Writes files into a folder and returns all their paths. Identical files are left as they are.

    Raises Conflict, before writing anything, if a file differs and ``overwrite`` is not set.
    """
    changes = {folder / n: each for n, each in files.items() if not _has_content(folder / n, each)}
    for path in changes:
        blocker = path if path.is_dir() else next(filter(Path.is_file, path.parents), None)
        if blocker:
            kind = "folder" if blocker.is_dir() else "file"
            raise Conflict(
                f"cannot write {path}, because {blocker} is a {kind}",
                "Move it, or choose another folder.",
            )
    existing = [str(path.relative_to(folder)) for path in changes if path.exists()]
    if existing and not overwrite:
        raise Conflict(
            f"{folder} already has a different {', '.join(existing)}",
            "Pass overwrite=True, or choose another folder.",
        )
    for path, content in changes.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)  # writing through a link would change another file
        if isinstance(content, Path):
            shutil.copyfile(content, path)
        else:
            path.write_bytes(content)
    return [folder / name for name in files]


def _has_content(path: Path, content: bytes | Path) -> bool:
    if not path.is_file():
        return False
    if isinstance(content, Path):
        return file_digest(path) == file_digest(content)
    return path.read_bytes() == content
