"""Puts a project's files into a folder."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from pathlib import Path

from tondo.features.errors import Conflict
from tondo.features.user_code.bundles import file_digest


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
