"""Manages uploads and long-running operations for the control API.

Each operation runs in its own process, so it does not slow the API down and survives an API
restart. Its folder holds the request, the progress, and the result or error.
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
from tondo.app.installation.jobs.files import (
    latest_progress,
    read_error,
    read_result,
    write_json_atomically,
)
from tondo.features.system.process_tree import kill_tree
from tondo.serving.errors import TooLarge

MAX_FILE_BYTES = 10_000_000_000
REQUEST_FILE = "request.json"
_RESERVED_BYTES = 1_000_000_000
"""Disk space reserved for the platform itself, in bytes."""
_RETENTION_S = 24 * 3_600
_MAX_OPERATIONS, _MAX_PER_CALLER = 8, 4
"""The maximum number of concurrent operations, in total and per caller."""
_UNSAFE_CHARACTERS = re.compile(r"[^\w.-]+")
_ID_PATTERN = re.compile(r"[0-9a-f]{32}")
_OWNER_FILE, _PID_FILE, _LOG_FILE, _FILE_SUBDIR = "by", "process", "log.txt", "file"
_FOLDER_SUBDIR, _ROOT_NAME_FILE = "folder", "root"
_MAX_NAME_BYTES, _MAX_PATH_BYTES = 255, 2_000
_CANCEL_MARKER_FILE = "cancelled"
_WORKER_MODULE = "tondo.app.operations.worker"
_DETACH_SCRIPT = f'"$@" >{_LOG_FILE} 2>&1 & echo $!'
"""Starts a detached process, because Ray kills a worker's children when the worker exits."""


@dataclass(frozen=True, slots=True)
class OperationStore:
    """Stores uploads and background operations, each visible only to the caller that owns it.

    Entries are removed after one day.
    """

    folder: Path

    def receive(self, owner: str, name: str, first_chunk: bytes) -> str:
        """Starts a file upload with its first chunk and returns the upload ID.

        Raises Unavailable if the disk is almost full.
        """
        self.remove_expired()
        self._check_free_space(len(first_chunk))
        upload_id, directory = self._create_entry(owner)
        entry_file_path(directory, name).write_bytes(first_chunk)
        return upload_id

    def start_folder_upload(self, owner: str, root: str) -> str:
        """Starts a folder upload and returns its ID. Raises BadInput if ``root`` is invalid.

        The id refers to the folder or file at the relative path ``root``.
        """
        _check_path(root)
        self.remove_expired()
        upload_id, directory = self._create_entry(owner)
        (directory / _ROOT_NAME_FILE).write_text(root)
        return upload_id

    def extend(self, owner: str, id: str, offset: int, chunk: bytes) -> int:
        """Appends a chunk to an upload at offset ``offset``, and returns the new size.

        Raises Conflict if ``offset`` is not the current size, TooLarge if the file exceeds the
        limit, and Unavailable if the disk is full.
        """
        return self._append(self.file(owner, id), offset, chunk)

    def append_folder_chunk(self, owner: str, id: str, path: str, offset: int, chunk: bytes) -> int:
        """Appends a chunk to one file of a folder upload, and returns the file's new size.

        Raises BadInput if ``path`` is invalid, in addition to the errors that ``extend`` raises.
        """
        directory = self._owned_directory(owner, id)
        if not (directory / _ROOT_NAME_FILE).exists():
            raise NotFound(f"upload {id} is not a folder", "Create one with POST /folders.")
        _check_path(path)
        if not Path(path).is_relative_to(root := (directory / _ROOT_NAME_FILE).read_text()):
            raise BadInput(f"path {path} is outside folder {root}", f"Start the path with {root}.")
        file = directory / _FOLDER_SUBDIR / path
        if file.is_dir() or any(parent.is_file() for parent in file.parents):
            raise BadInput(
                f"path {path} conflicts with an existing file or folder", "Rename one of them."
            )
        return self._append(file, offset, chunk)

    def _append(self, file: Path, offset: int, chunk: bytes) -> int:
        size = file.stat().st_size if file.exists() else 0
        if size != offset:
            raise Conflict(
                f"invalid upload offset: expected {size:,}, got {offset:,}",
                f"Resume at byte {size}.",
            )
        if size + len(chunk) > MAX_FILE_BYTES:
            hint = f"The maximum file size is {MAX_FILE_BYTES:,} bytes."
            raise TooLarge("the file is too large", hint)
        self._check_free_space(len(chunk))
        file.parent.mkdir(parents=True, exist_ok=True)
        with file.open("ab") as output:
            output.write(chunk)
        return size + len(chunk)

    def file(self, owner: str, id: str) -> Path:
        """Returns the path of an uploaded file or an operation's output. Raises NotFound."""
        file = next(self._owned_directory(owner, id).glob(f"{_FILE_SUBDIR}/*"), None)
        if file is None:
            raise NotFound(f"no file found for {id}", "Only successful operations produce a file.")
        return file

    def rows(self, by: str, id: str) -> Path:
        """Returns the path of an uploaded file or folder. Raises NotFound."""
        directory = self._owned_directory(by, id)
        if not (directory / _ROOT_NAME_FILE).exists():
            return self.file(by, id)
        if not (
            path := directory / _FOLDER_SUBDIR / (directory / _ROOT_NAME_FILE).read_text()
        ).exists():
            raise NotFound(f"uploaded folder {id} is empty", "Upload its files first.")
        return path

    def begin(self, owner: str, home: Path, request: Mapping[str, Any]) -> str:
        """Starts a worker process for a request and returns the operation's id.

        Raises Unavailable if the concurrency limit has been reached.
        """
        self.remove_expired()
        active_owners = [
            (entry / _OWNER_FILE).read_text()
            for entry in self._entry_directories()
            if self._is_running(entry)
        ]
        if len(active_owners) >= _MAX_OPERATIONS or active_owners.count(owner) >= _MAX_PER_CALLER:
            message = (
                f"too many concurrent operations: {active_owners.count(owner)} started by you, "
                f"{len(active_owners)} in total"
            )
            raise Unavailable(message, "Try again after an operation finishes.")
        operation_id, directory = self._create_entry(owner)
        write_json_atomically(directory / REQUEST_FILE, request)
        environment = {n: value for n, value in os.environ.items() if n != "TONDO_URL"}
        command = ["nice", "-n", "10", sys.executable, "-m", _WORKER_MODULE, str(directory)]
        pid = subprocess.run(
            ["sh", "-c", _DETACH_SCRIPT, "sh", *command],
            cwd=directory,
            env={**environment, "TONDO_HOME": str(home)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            start_new_session=True,
            check=True,
        ).stdout.decode()
        with suppress(psutil.NoSuchProcess):  # already exited
            started_at = psutil.Process(int(pid)).create_time()
            (directory / _PID_FILE).write_text(f"{int(pid)} {started_at}")
        return operation_id

    def result(self, owner: str, id: str) -> Any:
        """Returns an operation's result, or None if it is running. Re-raises any failure."""
        directory = self._owned_directory(owner, id)
        if self._is_running(directory):
            return None
        if error := read_error(directory):
            raise error
        try:
            return read_result(directory)
        except FileNotFoundError:
            hint = "Retry the operation. If it ran out of memory, send fewer rows per request."
            raise AppError("the operation was killed, or its machine went down", hint) from None

    def progress(self, owner: str, id: str) -> tuple[str, int, int] | None:
        """Returns an operation's progress as (step, done, total), or None."""
        return latest_progress(self._owned_directory(owner, id))

    def cancel(self, owner: str, id: str) -> bool:
        """Cancels an operation, and returns whether it was still running."""
        directory = self._owned_directory(owner, id)
        if (process := self._process(directory)) is None:
            return False
        (directory / _CANCEL_MARKER_FILE).touch()
        kill_tree(process)
        return True

    def was_cancelled(self, id: str) -> bool:
        """Returns whether an operation was canceled by its owner."""
        return (self.folder / id / _CANCEL_MARKER_FILE).exists()

    def _check_free_space(self, size: int) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        if shutil.disk_usage(self.folder).free < size + _RESERVED_BYTES:
            hint = "Ask an operator to free space, or retry tomorrow after old uploads expire."
            raise Unavailable("the platform's disk is almost full", hint)

    def _create_entry(self, owner: str) -> tuple[str, Path]:
        entry_id = uuid4().hex
        directory = self.folder / entry_id
        directory.mkdir(parents=True, mode=0o700)
        (directory / _OWNER_FILE).write_text(owner)
        return entry_id, directory

    def _owned_directory(self, owner: str, entry_id: str) -> Path:
        directory = self.folder / entry_id
        if (
            not _ID_PATTERN.fullmatch(entry_id)
            or not directory.is_dir()
            or (directory / _OWNER_FILE).read_text() != owner
        ):
            raise NotFound(
                f"upload or operation {entry_id} not found",
                "Uploads and operations expire after one day.",
            )
        return directory

    def _entry_directories(self) -> Iterator[Path]:
        return self.folder.iterdir() if self.folder.exists() else iter(())

    def _is_running(self, directory: Path) -> bool:
        return self._process(directory) is not None

    def _process(self, directory: Path) -> psutil.Process | None:
        """Returns an operation's process, or None if it has exited."""
        try:
            pid, _, started_at = (directory / _PID_FILE).read_text().partition(" ")
            process = psutil.Process(int(pid))
            is_same_process = process.create_time() == float(started_at)  # pids can be reused
            return process if is_same_process and process.status() != psutil.STATUS_ZOMBIE else None
        except FileNotFoundError, ValueError, psutil.NoSuchProcess:
            return None

    def remove_expired(self) -> bool:
        """Removes expired entries and returns whether there were any. Safe to run concurrently."""
        old_directories = [
            directory for directory in self._entry_directories() if _age_s(directory) > _RETENTION_S
        ]
        expired_directories = [
            directory for directory in old_directories if not self._is_running(directory)
        ]
        for directory in expired_directories:
            shutil.rmtree(directory, ignore_errors=True)
        return bool(expired_directories)


def entry_file_path(folder: Path, name: str) -> Path:
    """Returns a sanitized path for an uploaded file or an operation's output file."""
    directory = folder / _FILE_SUBDIR
    directory.mkdir(exist_ok=True)
    return directory / (
        _UNSAFE_CHARACTERS.sub("_", Path(name).name)[-100:].lstrip(".") or _FILE_SUBDIR
    )


def _check_path(path: str) -> None:
    """Raises BadInput if a relative path escapes its folder or exceeds the length limits."""
    names = path.encode().split(b"/")
    if "\0" in path or any(name in (b"", b".", b"..") for name in names):
        raise BadInput(
            f"path {path!r} must be relative and normalized", "Use a path like day=1/rows.csv."
        )
    if len(path.encode()) > _MAX_PATH_BYTES or max(map(len, names)) > _MAX_NAME_BYTES:
        hint = (
            f"Names are limited to {_MAX_NAME_BYTES} bytes and paths to {_MAX_PATH_BYTES:,} bytes."
        )
        raise BadInput("the path is too long", hint)


def _age_s(directory: Path) -> float:
    """Returns the seconds since a folder was last modified, or 0 if it no longer exists."""
    try:
        return time.time() - directory.stat().st_mtime
    except FileNotFoundError:
        return 0.0
