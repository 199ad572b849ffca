"""Projects as one file, for trainings on a platform elsewhere."""

from __future__ import annotations

import gzip
import os
import shutil
import subprocess
import tarfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import yaml

from tondo.app.errors import BadInput
from tondo.features.system.project_folders import PROJECT_FILES

_LARGEST = 100_000_000


@contextmanager
def packed(project: Path) -> Iterator[Path]:
    """A file with the project's folder, without hidden files and those that Git ignores.

    Raises BadInput if they are too large.
    """
    sizes = {name: (project / name).stat().st_size for name in _names(project)}
    if (total := sum(sizes.values())) > _LARGEST:
        largest = max(sizes, key=sizes.__getitem__)
        raise BadInput(
            f"{project} has {total / 1e6:,.0f} MB of files, but {_LARGEST / 1e6:g} can be sent",
            f"Keep what no model reads elsewhere, such as {largest}.",
        )
    with TemporaryDirectory() as folder:
        file = Path(folder) / "project.tar.gz"
        with tarfile.open(file, "w:gz", dereference=True) as archive:
            for name in sizes:
                archive.add(project / name, name)
        yield file


def unpack(file: Path, folder: Path, project: str) -> None:
    """Writes the files of a packed project into a new folder. Raises BadInput if there are none.

    Without a file that names it, its project is ``project``.
    """
    folder.mkdir(parents=True)
    try:
        _extract(file, folder)
    except BaseException:
        shutil.rmtree(folder)
        raise
    if project and not any((folder / name).exists() for name in PROJECT_FILES):
        about = {"apiVersion": "tondo/v1", "kind": "Project", "metadata": {"name": project}}
        (folder / PROJECT_FILES[0]).write_text(yaml.safe_dump(about))


def _extract(file: Path, folder: Path) -> None:
    try:
        with tarfile.open(file) as archive:
            size = 0
            for member in archive:
                size += member.size + tarfile.BLOCKSIZE
                if size > 2 * _LARGEST:
                    raise BadInput("the project is too large", f"Send at most {_LARGEST:,} bytes.")
                archive.extract(member, folder, filter="data")
    except (tarfile.TarError, gzip.BadGzipFile, zlib.error, EOFError) as error:
        raise BadInput(
            f"the file is not a project archive: {error}", "Send a .tar.gz file."
        ) from None


def _names(project: Path) -> list[str]:
    """The files to send, relative to the project's folder."""
    command = ["git", "-C", str(project), "ls-files", "-z", "-co", "--exclude-standard"]
    try:
        done = subprocess.run(command, capture_output=True, check=True, timeout=60)
        paths = [Path(name) for name in os.fsdecode(done.stdout).split("\0") if name]
    except (OSError, subprocess.SubprocessError):
        paths = []
    paths = paths or [path.relative_to(project) for path in project.rglob("*")]
    left_out = ("__pycache__", ".")
    return [
        str(path)
        for path in paths
        if (project / path).is_file() and not any(p.startswith(left_out) for p in path.parts)
    ]
