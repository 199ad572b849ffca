"""Turns definition and model objects into the files of a project, and checks those."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from tondo.app.catalog.resources import make
from tondo.app.errors import BadInput, DefinitionError
from tondo.app.projects.apply.service.loading.execution import run_file
from tondo.features.definitions.user_code import code_digests
from tondo.features.definitions.views import Definition
from tondo.features.system.project_folders import DEFINITIONS_FILE, MODEL_FILE, PROJECT_FILE
from tondo.features.user_code.capture.originals import find_original, remember_original
from tondo.training.canvas import CanvasModel
from tondo.training.writing.comparison import changed_field, describe
from tondo.training.writing.project_code import ProjectCode
from tondo.training.writing.resources import DEPLOYMENT_FILE, champion_spec, resource_text


class _Difference(NamedTuple):
    """An object that loaded differently, and the first field that shows it."""

    subject: str
    field: str
    original: Any
    loaded: Any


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
        files[DEPLOYMENT_FILE] = b"---\n".join(documents)
    return dict(sorted(files.items()))


def _checked_code(objects: Sequence[Definition | CanvasModel]) -> ProjectCode:
    """Writes the code, and again with bundles for the functions that changed as modules."""
    verbatim: set[str] = set()
    while True:
        code = ProjectCode(objects, verbatim)
        modules = code.functions.digests
        try:
            differences = _differences(code)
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


def _differences(code: ProjectCode) -> list[_Difference]:
    """Runs the files and compares their objects. Raises DefinitionError if a file fails."""
    originals = {digest: find_original(digest) for digest in code.functions.digests}
    with TemporaryDirectory(prefix="tondo-project-") as temporary:
        folder = Path(temporary).resolve()
        for name, content in code.files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            if isinstance(content, Path):
                (folder / name).symlink_to(content)
            else:
                (folder / name).write_bytes(content)
        try:
            return [
                _Difference(describe(original), field, original, loaded)
                for original, loaded in _load(code, folder)
                if (field := changed_field(original, loaded))
            ]
        except DefinitionError as error:
            message = f"the objects fail as a project: {error.what.replace(f'{folder}/', '')}"
            raise DefinitionError(message, error.hint) from error
        finally:  # a plan must try the user's functions, not these copies
            for digest, original in originals.items():
                if original is not None:
                    remember_original(digest, original)


def _load(code: ProjectCode, folder: Path) -> Iterator[tuple[Any, Any]]:
    variables = _run(folder / DEFINITIONS_FILE)
    for name, definition in code.definitions.items():
        yield definition, variables[name]
    for name, model in code.models.items():
        yield model, _run(folder / "models" / name / MODEL_FILE)["MODEL"]


def _run(file: Path) -> dict[str, Any]:
    return vars(sys.modules.pop(run_file(file).__name__))


def _deployment(problem: str, model: CanvasModel) -> bytes:
    name = problem.strip("_")
    description = f'Serves the champion of {model.family} as "{name}".'
    return _document("Deployment", name, champion_spec(name, model.family), description=description)


def _document(kind: str, name: str, spec: Mapping[str, Any], **metadata: str) -> bytes:
    make(kind, name, spec)  # validates it
    return resource_text(kind, name, spec, **metadata)
