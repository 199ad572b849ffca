"""Keeps the finished steps of a batch on disk, so that a killed run continues after them."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson

from tondo.app.installation.home import Home
from tondo.features.errors import is_transient
from tondo.features.offline.external.table import short_digest
from tondo.features.system.file_locks import file_lock
from tondo.features.system.files import atomic_write, unique_temp_path


@dataclass(frozen=True, slots=True)
class WorkFolder:
    """The files of one run. ``is_resumed`` is true if an earlier attempt has left some."""

    path: Path
    is_resumed: bool = False

    def once(self, step: str, run: Callable[[], dict[str, Any]]) -> dict[str, Any]:
        """Returns the JSON result of a step, which runs unless an attempt has finished it."""
        record = self.path / f"{step}.json"
        if not record.exists():
            content = orjson.dumps(run())
            with atomic_write(record, unique_temp_path(record)) as temporary:
                temporary.write_bytes(content)
        result: dict[str, Any] = orjson.loads(record.read_bytes())
        return result

    def subfolder(self, name: str) -> WorkFolder:
        """Returns a folder for steps with names of their own."""
        (self.path / name).mkdir(exist_ok=True)
        return WorkFolder(self.path / name, self.is_resumed)


@contextmanager
def table_lock(home: Home, table: str) -> Iterator[None]:
    """Makes the runs that write to one table wait for each other."""
    (folder := home.run / "predictions").mkdir(parents=True, exist_ok=True)
    with file_lock(folder / short_digest([table])):
        yield


@contextmanager
def resumable_folder(home: Home, table: str, identity: list[Any]) -> Iterator[WorkFolder]:
    """Yields a folder that outlives an interruption, for the next run with the same ``identity``.

    The caller must hold the table's lock.
    """
    prefix = f".predictions-{short_digest([table])}-"
    folder = home.reports / f"{prefix}{short_digest(identity)}"
    for other in set(home.reports.glob(f"{prefix}*")) - {folder}:
        shutil.rmtree(other, ignore_errors=True)
    is_resumed = folder.exists()
    folder.mkdir(parents=True, exist_ok=True)
    with file_lock(folder, create=False):  # an erasure removes the folder unless it is in use
        try:
            yield WorkFolder(folder, is_resumed)
        except Exception as error:
            if not is_transient(error):
                shutil.rmtree(folder)
            raise
        shutil.rmtree(folder)
