"""Packs a project into an archive for training on a remote platform."""

from __future__ import annotations

import gzip
import os
import shutil
import tarfile
import zlib
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import yaml

from tondo.app.errors import BadInput, DefinitionError, NotFound
from tondo.app.projects.apply.service.loading.execution import run_file
from tondo.app.projects.apply.service.loading.sent_files import list_uploaded_files
from tondo.features.definitions.creations import Creation
from tondo.features.definitions.user_code import code_digests
from tondo.features.system.project_folders import DEFINITIONS_FILE, PROJECT_FILES
from tondo.features.user_code.locations import captured_bundle
from tondo.training.checkout import Checkout, read_checkout, save_checkout, saved_checkout

_MAX_BYTES = 100_000_000


@contextmanager
def pack_project(project: Path) -> Iterator[Path]:
    """Yields a temporary archive of a project, excluding hidden and Git-ignored files.

    Raises BadInput if the project is too large.
    """
    sizes = {name: (project / name).stat().st_size for name in list_uploaded_files(project)}
    if sum(sizes.values()) > _MAX_BYTES:
        sizes = _without_function_files(project, sizes)
    if (size := sum(sizes.values())) > _MAX_BYTES:
        largest = max(sizes, key=sizes.__getitem__)
        raise BadInput(
            f"{project} has {size / 1e6:,.0f} MB of files; the limit is {_MAX_BYTES / 1e6:g} MB",
            f"Move large files such as {largest} out of the project, unless a model reads them.",
        )
    with TemporaryDirectory() as folder:
        file = Path(folder) / "project.tar.gz"
        with tarfile.open(file, "w:gz", dereference=True) as archive:
            for name in sizes:
                archive.add(project / name, name)
            if (checkout := read_checkout(project)).commit:
                changed = [each for each in checkout.changed if _has_any(each, sizes)]
                record = save_checkout(Path(folder), Checkout(checkout.commit, changed))
                archive.add(record, record.name)
        yield file


def _has_any(path: str, names: Collection[str]) -> bool:
    return any(Path(name).is_relative_to(path) for name in names)


def _without_function_files(project: Path, sizes: dict[str, int]) -> dict[str, int]:
    """Omits the largest data files of functions until the rest fits. ``apply`` sends those."""
    creations: list[Creation] = []
    with suppress(DefinitionError, NotFound):  # the caller then reports the size
        run_file((project / DEFINITIONS_FILE).resolve(), creations)
    digests = code_digests([creation.definition for creation in creations])
    bundles = filter(None, map(captured_bundle, digests))
    function_files = {file.resolve() for bundle in bundles for file in bundle.files.values()}
    remaining_sizes, excess_bytes = dict(sizes), sum(sizes.values()) - _MAX_BYTES
    for name in sorted(sizes, key=sizes.__getitem__, reverse=True):
        if excess_bytes > 0 and (project / name).resolve() in function_files:
            excess_bytes -= remaining_sizes.pop(name)
    return remaining_sizes


def extract_project(file: Path, folder: Path, project: str) -> None:
    """Extracts a project archive into a new folder. Raises BadInput for an invalid archive.

    If the archive has no project file, one is created with the name ``project``.
    """
    folder.mkdir(parents=True)
    try:
        _extract_archive(file, folder)
    except BaseException:
        shutil.rmtree(folder)
        raise
    for parent, _, _ in os.walk(folder):  # an upload must not pass for the applied code
        if checkout := saved_checkout(Path(parent)):
            save_checkout(Path(parent), replace(checkout, bundle=""))
    if project and not any((folder / name).exists() for name in PROJECT_FILES):
        document = {"apiVersion": "tondo/v1", "kind": "Project", "metadata": {"name": project}}
        (folder / PROJECT_FILES[0]).write_text(yaml.safe_dump(document))


def _extract_archive(file: Path, folder: Path) -> None:
    try:
        with tarfile.open(file) as archive:
            size = 0
            for member in archive:
                size += member.size + tarfile.BLOCKSIZE
                if size > 2 * _MAX_BYTES:
                    raise BadInput(
                        "the project is too large", f"Upload at most {_MAX_BYTES:,} bytes."
                    )
                archive.extract(member, folder, filter="data")
    except (tarfile.TarError, gzip.BadGzipFile, zlib.error, EOFError) as error:
        raise BadInput(
            f"the file is not a project archive: {error}", "Upload a .tar.gz file."
        ) from None
