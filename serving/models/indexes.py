"""Keeps the item indexes of a replica's models current, in files that a node's replicas share."""

from __future__ import annotations

import hashlib
import threading
import weakref
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa

from tondo.features.errors import FeatureError, Unavailable
from tondo.features.online.store import OnlineReads
from tondo.features.system.file_locks import file_lock
from tondo.training.package.candidates.index import ItemIndex
from tondo.training.package.candidates.index_file import damaged_index_error, decode_index
from tondo.training.package.candidates.plan import CandidatePlan
from tondo.training.package.candidates.stored import (
    IndexHeader,
    is_dropped,
    read_chunks,
    read_header,
)

_SKIPPED_REFRESHES = 30
"""After a failure such as a full disk, so that the store is not flooded with downloads."""


@dataclass(eq=False)
class CurrentIndex:
    """A model's latest index, which another thread replaces. ``failure`` is why it could not."""

    plan: CandidatePlan
    index: ItemIndex | None = None
    digest: str = ""
    failure: str = ""
    skips_left: int = 0

    def get(self) -> ItemIndex:
        """Returns the index without waiting. Raises Unavailable if there is none yet."""
        if (index := self.index) is None:
            hint = "Run: tondo doctor" if self.failure else self.plan.index_hint
            raise Unavailable(self.problem(), hint)
        return index

    def problem(self) -> str:
        """Describes why the index is missing or cannot be replaced, or returns ""."""
        if self.failure:
            return f"the latest index of {self.plan.item} cannot be loaded: {self.failure}"
        return "" if self.index else f"the index of {self.plan.item} is not in the online store"


class NodeIndexes:
    """Copies indexes from the online store into ``folder``, or without one into memory."""

    def __init__(self, store: OnlineReads, folder: Path | None = None) -> None:
        self._store, self._folder, self._lock = store, folder, threading.Lock()
        self._open = weakref.WeakValueDictionary[object, CurrentIndex]()

    def open(self, plan: CandidatePlan) -> CurrentIndex:
        """Loads a plan's index, if there is one. Only an outage of the store is tolerated."""
        key = plan.index_id, plan.filter_plan.fingerprint, repr(plan.data()["where"])
        with self._lock, suppress(Unavailable):
            current = self._open.setdefault(key, CurrentIndex(plan))
            self._update(current)
        return current

    def refresh(self) -> None:
        """Switches to newer indexes and removes outdated files. Raises the first failure last."""
        errors = list[Exception]()
        with self._lock:
            for current in (opened := [*self._open.values()]):
                try:
                    if current.skips_left:
                        current.skips_left -= 1
                        raise Unavailable(current.problem())
                    self._update(current)
                except (FeatureError, OSError) as error:
                    errors.append(error)
        if self._folder is not None:
            names = {path.parent.name for path in self._folder.glob("*/*")}
            for name in names - {current.plan.index_id for current in opened}:
                # Another replica may be writing a newer file, and then removes the old ones itself.
                folder = self._folder / name
                with suppress(BlockingIOError), file_lock(folder, create=False, wait=False):
                    header = read_header(self._store, name)
                    _keep_only(folder, header.digest if header else "")
        if errors:
            raise errors[0]

    def _update(self, current: CurrentIndex) -> None:
        plan = current.plan
        try:
            header = read_header(self._store, plan.index_id)
            if header is not None and header.digest != current.digest:
                current.index = decode_index(plan, self._fetch(plan, header))
                current.digest = header.digest
            elif header is None and is_dropped(self._store, plan.index_id):
                current.index, current.digest = None, ""
                if self._folder is not None:
                    remove_copies(self._folder, (), plan.index_id)
            current.failure, current.skips_left = "", 0
        except Unavailable as error:  # an outage has its own alert
            self._use_last_copy(current)
            current.failure = "" if current.index else error.what
            raise
        except (FeatureError, OSError) as error:
            current.failure, current.skips_left = str(error), _SKIPPED_REFRESHES
            raise
        self._use_last_copy(current)  # the store may have lost its data

    def _use_last_copy(self, current: CurrentIndex) -> None:
        if current.index is None and self._folder is not None:
            for path in (self._folder / current.plan.index_id).glob("*.arrow"):
                if (content := _map_if_intact(path)) is not None:
                    current.index, current.digest = decode_index(current.plan, content), path.stem

    def _fetch(self, plan: CandidatePlan, header: IndexHeader) -> pa.Buffer:
        if self._folder is None:
            return pa.py_buffer(b"".join(read_chunks(self._store, header)))
        folder = self._folder / plan.index_id
        folder.mkdir(parents=True, exist_ok=True)
        path, download = folder / f"{header.digest}.arrow", folder / "download"
        with file_lock(folder, create=False):
            if (content := _map_if_intact(path)) is None:
                try:
                    with download.open("wb") as file:
                        file.writelines(read_chunks(self._store, header))
                    download.replace(path)
                finally:
                    download.unlink(missing_ok=True)
                if (content := _map_if_intact(path)) is None:
                    raise damaged_index_error(plan)
            _keep_only(folder, header.digest)
        return content


def remove_copies(folder: Path, keep: Collection[str], online_id: str = "*") -> None:
    """Removes a node's files except those with the digests in ``keep``. Open ones stay readable."""
    for each in folder.glob(online_id):
        with file_lock(each, create=False):
            _keep_only(each, *keep)


def _keep_only(folder: Path, *digests: str) -> None:
    for path in folder.iterdir():
        if path.stem not in digests:
            path.unlink()


def _map_if_intact(path: Path) -> pa.Buffer | None:
    with suppress(FileNotFoundError), pa.memory_map(str(path)) as file:
        content = file.read_buffer()
        if hashlib.sha256(content).hexdigest() == path.stem:
            return content
    return None
