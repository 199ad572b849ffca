"""Replaces the files that an earlier ``tondo.init`` wrote, without losing the user's edits."""

from __future__ import annotations

import itertools
import json
import shutil
from contextlib import suppress
from pathlib import Path

from tondo.app.errors import Conflict
from tondo.app.projects.starter.service.templates import project_name
from tondo.features.reading.files import file_digest

_DIGESTS_FILE, _BACKUP_FOLDER = ".init/files.json", ".init/backups"


def read_digests(folder: Path) -> dict[str, str]:
    """Returns the digest of each file as init wrote it. Raises Conflict for another's folder."""
    file = folder / _DIGESTS_FILE
    if not file.exists():
        project_name(folder)
        return {}
    with suppress(ValueError, TypeError):
        digests = dict(json.loads(file.read_bytes()))
        if not any(Path(name).is_absolute() or ".." in Path(name).parts for name in digests):
            return digests
    raise Conflict(f"{file} is damaged", "Replace its content with {}, or choose a new folder.")


def update_project(folder: Path, draft: Path) -> tuple[list[str], dict[str, str]]:
    """Moves the files of ``draft`` into ``folder``, and removes those of the previous draft.

    An edited file stays if both drafts agree on it, and is otherwise moved to a backup folder.
    Returns the edited files that stayed, and the backup of each one that did not.
    """
    old = read_digests(folder)
    files = filter(Path.is_file, sorted(draft.rglob("*")))
    new = {file.relative_to(draft).as_posix(): file_digest(file) for file in files}
    _write_digests(folder, old)  # so that an interrupted first call can be repeated
    numbered = (folder / _BACKUP_FOLDER / str(number) for number in itertools.count(1))
    backup = next(path for path in numbered if not path.exists())
    kept, backups = [], {}
    for name in sorted({*old, *new}):
        file = folder / name
        current = file_digest(file) if file.exists() else None
        if current == new.get(name):
            continue
        if current not in (None, old.get(name)):
            if old.get(name) == new.get(name) or name == ".gitignore":
                kept.append(name)
                continue
            _move(file, backup / name)
            (backup.parent / ".gitignore").write_text("*\n")  # backups may contain data
            backups[name] = str(backup / name)
        file.unlink(missing_ok=True)
        if name in new:
            _move(draft / name, file)
        else:
            with suppress(OSError):  # stops at the first folder that is not empty
                for parent in Path(name).parents[:-1]:
                    (folder / parent).rmdir()
    _write_digests(folder, new)
    return kept, backups


def _move(file: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.move(file, target)


def _write_digests(folder: Path, digests: dict[str, str]) -> None:
    file = folder / _DIGESTS_FILE
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(json.dumps(digests, indent=2) + "\n")
