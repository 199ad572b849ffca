"""Files that callers of the control API send, and work on them that takes minutes.

Each piece of work is a process of its own, so that it takes neither memory nor time from the API,
and goes on if that restarts. Its folder has the request, the progress, and the result or error.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from uuid import uuid4

import psutil

from tondo.app.errors import AppError, BadInput, Conflict, NotFound, Unavailable
from tondo.app.installation.jobs.files import latest_progress, read_error, read_result, write_whole
from tondo.features.system.process_tree import kill_tree
from tondo.serving.errors import TooLarge

LARGEST_FILE = 10_000_000_000
REQUEST = "request.json"
_SPARE = 1_000_000_000
"""So many bytes of the disk are left for the platform itself."""
_KEPT_S = 24 * 3_600
_MOST, _MOST_EACH = 8, 4
"""How many processes may work at the same time, in all and for each caller."""
_UNSAFE = re.compile(r"[^\w.-]+")
_ID = re.compile(r"[0-9a-f]{32}")
_BY, _PROCESS, _LOG, _FILE = "by", "process", "log.txt", "file"
_FOLDER, _ROOT = "folder", "root"
_LONGEST_NAME, _LONGEST_PATH = 255, 2_000
_CANCELLED = "cancelled"
_WORKER = "tondo.app.operations.worker"
_APART = f'"$@" >{_LOG} 2>&1 & echo $!'
"""Starts a process that is no child of this one: Ray kills the children of a worker that ends."""


@dataclass(frozen=True, slots=True)
class Desk:
    """The files and the work in a folder; everybody sees only their own.

    Whatever is a day old is removed.
    """

    folder: Path

    def receive(self, by: str, name: str, first: bytes) -> str:
        """Begins a file with the type of ``name``; returns its id. Raises Unavailable."""
        self.tidy()
        self._check_room(len(first))
        id, place = self._new(by)
        file_place(place, name).write_bytes(first)
        return id

    def receive_folder(self, by: str, root: str) -> str:
        """Begins a folder of files that keep their paths; returns its id. Raises BadInput.

        The id stands for the folder or file at the relative path ``root``.
        """
        _check_path(root)
        self.tidy()
        id, place = self._new(by)
        (place / _ROOT).write_text(root)
        return id

    def extend(self, by: str, id: str, at: int, part: bytes) -> int:
        """Adds a part to a file, which has ``at`` bytes so far; returns how many it has now.

        Raises Conflict if it has another length, TooLarge, and Unavailable if the disk is full.
        """
        return self._append(self.file(by, id), at, part)

    def extend_folder(self, by: str, id: str, path: str, at: int, part: bytes) -> int:
        """Like ``extend``, for the file at a relative path in a folder. Raises BadInput too."""
        place = self._own(by, id)
        if not (place / _ROOT).exists():
            raise NotFound(f"{id} is not a folder", "Begin one with POST /folders.")
        _check_path(path)
        if not Path(path).is_relative_to(root := (place / _ROOT).read_text()):
            raise BadInput(f"{path} is not in {root}", f"Begin the path with {root}.")
        file = place / _FOLDER / path
        if file.is_dir() or any(parent.is_file() for parent in file.parents):
            raise BadInput(f"{path} uses one name for a file and a folder", "Rename one of them.")
        return self._append(file, at, part)

    def _append(self, file: Path, at: int, part: bytes) -> int:
        size = file.stat().st_size if file.exists() else 0
        if size != at:
            raise Conflict(f"the file has {size:,} bytes, not {at:,}", f"Continue at byte {size}.")
        if size + len(part) > LARGEST_FILE:
            limit = f"Send at most {LARGEST_FILE:,} bytes in one file."
            raise TooLarge("the file is too large", limit)
        self._check_room(len(part))
        file.parent.mkdir(parents=True, exist_ok=True)
        with file.open("ab") as end:
            end.write(part)
        return size + len(part)

    def file(self, by: str, id: str) -> Path:
        """The file with that id, received or made by work. Raises NotFound."""
        file = next(self._own(by, id).glob(f"{_FILE}/*"), None)
        if file is None:
            raise NotFound(f"{id} has no file", "Work makes one only if it succeeds.")
        return file

    def rows(self, by: str, id: str) -> Path:
        """The file or folder with that id. Raises NotFound."""
        place = self._own(by, id)
        if not (place / _ROOT).exists():
            return self.file(by, id)
        if not (path := place / _FOLDER / (place / _ROOT).read_text()).exists():
            raise NotFound(f"the folder {id} is empty", "Send its files first.")
        return path

    def begin(self, by: str, home: Path, request: Mapping[str, Any]) -> str:
        """Starts a process for a request, which ``app/operations/worker.py`` reads; returns its id.

        Raises Unavailable while too many others are running.
        """
        self.tidy()
        running = [(each / _BY).read_text() for each in self._folders() if self._is_running(each)]
        if len(running) >= _MOST or running.count(by) >= _MOST_EACH:
            what = f"{running.count(by)} of your operations and {len(running)} in total are running"
            raise Unavailable(what, "Try again when one has ended.")
        id, place = self._new(by)
        write_whole(place / REQUEST, request)
        environment = {n: value for n, value in os.environ.items() if n != "TONDO_URL"}
        command = ["nice", "-n", "10", sys.executable, "-m", _WORKER, str(place)]
        pid = subprocess.run(
            ["sh", "-c", _APART, "sh", *command],
            cwd=place,
            env={**environment, "TONDO_HOME": str(home)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            start_new_session=True,
            check=True,
        ).stdout.decode()
        with suppress(psutil.NoSuchProcess):  # it has ended already
            began = psutil.Process(int(pid)).create_time()
            (place / _PROCESS).write_text(f"{int(pid)} {began}")
        return id

    def result(self, by: str, id: str) -> Any:
        """The operation's result, or None while it runs. Raises its error if it failed."""
        place = self._own(by, id)
        if self._is_running(place):
            return None
        if error := read_error(place):
            raise error
        try:
            return read_result(place)
        except FileNotFoundError:
            hint = "Start it again. If memory ran out, send fewer rows at once."
            raise AppError("the work was killed, or its machine went down", hint) from None

    def progress(self, by: str, id: str) -> tuple[str, int, int] | None:
        """The step that work has come to, how much of it is done, and the total."""
        return latest_progress(self._own(by, id))

    def cancel(self, by: str, id: str) -> bool:
        """Cancels work, and returns whether it was still running."""
        place = self._own(by, id)
        if (process := self._process(place)) is None:
            return False
        (place / _CANCELLED).touch()
        kill_tree(process)
        return True

    def was_cancelled(self, id: str) -> bool:
        """Whether its caller stopped the work, as opposed to a crash."""
        return (self.folder / id / _CANCELLED).exists()

    def _check_room(self, size: int) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        if shutil.disk_usage(self.folder).free < size + _SPARE:
            hint = "Ask an operator to free space, or try again tomorrow: old files are removed."
            raise Unavailable("the platform's disk is almost full", hint)

    def _new(self, by: str) -> tuple[str, Path]:
        id = uuid4().hex
        place = self.folder / id
        place.mkdir(parents=True, mode=0o700)
        (place / _BY).write_text(by)
        return id, place

    def _own(self, by: str, id: str) -> Path:
        place = self.folder / id
        if not _ID.fullmatch(id) or not place.is_dir() or (place / _BY).read_text() != by:
            raise NotFound(f"you have no file or work {id}", "They are removed after a day.")
        return place

    def _folders(self) -> Iterator[Path]:
        return self.folder.iterdir() if self.folder.exists() else iter(())

    def _is_running(self, place: Path) -> bool:
        return self._process(place) is not None

    def _process(self, place: Path) -> psutil.Process | None:
        """The process that works there, unless it has ended."""
        try:
            pid, _, began = (place / _PROCESS).read_text().partition(" ")
            process = psutil.Process(int(pid))
            is_same = process.create_time() == float(began)  # ids are given again
            return process if is_same and process.status() != psutil.STATUS_ZOMBIE else None
        except (FileNotFoundError, ValueError, psutil.NoSuchProcess):
            return None

    def tidy(self) -> bool:
        """Removes what is a day old; returns whether there was anything. Others may do the same."""
        old = [place for place in self._folders() if _age_s(place) > _KEPT_S]
        gone = [place for place in old if not self._is_running(place)]
        for place in gone:
            shutil.rmtree(place, ignore_errors=True)
        return bool(gone)


def file_place(folder: Path, name: str) -> Path:
    """Where the file of a folder is, under a name that messages can show."""
    place = folder / _FILE
    place.mkdir(exist_ok=True)
    return place / (_UNSAFE.sub("_", Path(name).name)[-100:].lstrip(".") or _FILE)


def _check_path(path: str) -> None:
    """Raises BadInput unless a path stays inside its folder, and a file system can store it."""
    names = path.encode().split(b"/")
    if "\0" in path or any(name in (b"", b".", b"..") for name in names):
        raise BadInput(f"{path!r} is not a plain relative path", "Write it like day=1/rows.csv.")
    if len(path.encode()) > _LONGEST_PATH or max(map(len, names)) > _LONGEST_NAME:
        hint = f"Use at most {_LONGEST_NAME} bytes for a name, and {_LONGEST_PATH:,} for a path."
        raise BadInput("the path is too long", hint)


def _age_s(place: Path) -> float:
    """The age of a folder; 0 for one that was just removed."""
    try:
        return time.time() - place.stat().st_mtime
    except FileNotFoundError:
        return 0.0
