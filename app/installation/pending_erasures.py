"""The unfinished work of erasures, which replicas, intake, stream workers and joins respect.

It is kept in one file, so that it changes atomically and is easy to copy to other nodes. A request
holds its keys in plain text, and is removed when its proof is written.
"""

from __future__ import annotations

import logging
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, fields, replace
from functools import cached_property
from pathlib import Path
from typing import Any

import orjson

from tondo.app.access.keys import exclusive_file_lock
from tondo.app.errors import Conflict, DamagedData
from tondo.app.installation.cluster import running_cluster
from tondo.app.installation.home import Home
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.subject import Subject
from tondo.features.errors import ErasureInProgress, StreamPaused
from tondo.features.online.provenance import Version
from tondo.features.online.reads.erasure_mask import ErasureMask, StaleView, ViewMask
from tondo.features.online.view_ids import base_view_id
from tondo.features.system.files import write_private_file
from tondo.training.gallery.lock import WriterLock

_FORMAT = 1
_POLL_INTERVAL_S = 0.5
RESUME_HINT = "Run: tondo features erasures --resume"
_log = logging.getLogger("tondo.erasure")
KeyColumnsByName = Mapping[str, Sequence[Sequence[str]]]
"""The sets of columns that hold the entity's key, for each table or view."""


@dataclass(frozen=True)
class ErasureRequest:
    """An accepted request. Its id is that of its proof.

    Attributes:
        entity: The serialized entity definition.
        project_dir: The folder with the definitions, or "" for the applied ones.
        tables: The key columns of source tables and prediction logs.
        features: For each view, the features that may hold a key, and whether numbers can match.
        runs: The training runs that were active when the request was accepted.
        error: Why the last attempt failed, at ``failed_at`` (UTC µs).
    """

    id: str
    entity: Any
    keys: Sequence[Sequence[Any]]
    include: Sequence[str]
    exclude: Sequence[str]
    project_dir: str
    across_projects: bool
    tables: KeyColumnsByName
    views: KeyColumnsByName
    features: Mapping[str, Mapping[str, bool]]
    runs: Sequence[str]
    error: str = ""
    failures: int = 0
    failed_at: int = 0

    @cached_property
    def subject(self) -> Subject:
        """The keys to erase."""
        return Subject.from_keys(from_data(self.entity), self.keys)


@dataclass(slots=True)
class PendingErasures:
    """The requests in order of arrival, the views to rebuild, and the streams that must wait.

    Attributes:
        stale_tables: The derived tables that may still have values from erased rows.
        held_tables: For each incomplete erasure, the external inputs and derived tables that
            would bring its keys back. Those inputs are not read, and those tables not derived.
    """

    requests: dict[str, ErasureRequest] = field(default_factory=dict)
    stale_views: list[StaleView] = field(default_factory=list)
    paused_workers: Sequence[str] = ()
    paused_topics: Sequence[str] = ()
    stale_tables: Sequence[str] = ()
    held_tables: dict[str, Sequence[str]] = field(default_factory=dict)

    def subjects_by_table(self) -> dict[str, list[Subject]]:
        """Returns matchers for the rows that must not enter each table."""
        subjects = defaultdict[str, list[Subject]](list)
        for request in self.requests.values():
            for table, columns in request.tables.items():
                subjects[table].append(request.subject.with_key_columns(map(tuple, columns)))
        return dict(subjects)

    def mask(self) -> ErasureMask:
        """Returns what online reads must hide."""
        masks = defaultdict[str, ViewMask](ViewMask)
        for request in self.requests.values():
            for view, columns in request.views.items():
                subject = request.subject.with_key_columns(map(tuple, columns))
                masks[view] = replace(masks[view], in_keys=(*masks[view].in_keys, subject))
            for view, features in request.features.items():
                subject = request.subject.with_key_columns(()).with_feature_columns(features)
                masks[view] = replace(masks[view], in_values=(*masks[view].in_values, subject))
        for each in self.stale_views:
            view = base_view_id(each.view)
            masks[view] = replace(masks[view], stale=(*masks[view].stale, each))
        return dict(masks)


def read_pending(home: Home) -> PendingErasures:
    """Reads the pending erasures. Raises DamagedData, or Conflict for a newer format."""
    path = home.pending_erasures
    try:
        return decode_pending(path.read_bytes(), str(path))
    except FileNotFoundError:
        return PendingErasures()
    except ValueError, KeyError, TypeError:
        raise DamagedData(
            f"{path} is damaged",
            "Remove it, repeat any unfinished erasures, and materialize all views with --full.",
        ) from None


def decode_pending(text: str | bytes, origin: str) -> PendingErasures:
    """Parses pending erasures. Raises Conflict, naming their ``origin``, for a newer format."""
    data = orjson.loads(text)
    if data["format"] != _FORMAT:
        raise Conflict(f"{origin} was written by a newer release", "Upgrade Tondo.")
    return PendingErasures(
        {name: ErasureRequest(**request) for name, request in data["requests"].items()},
        [*map(_decode_stale_view, data["stale_views"])],
        data["paused_workers"],
        data["paused_topics"],
        data.get("stale_tables", ()),
        data.get("held_tables", {}),
    )


@contextmanager
def edit_pending(home: Home) -> Iterator[PendingErasures]:
    """Yields the pending erasures under a lock, and durably saves any changes."""
    with exclusive_file_lock(home.run / "pending-erasures.lock"):
        path, pending = home.pending_erasures, read_pending(home)
        old_text = encode_pending(pending)
        for leftover in set(path.parent.glob(f"*{path.name}*")) - {path}:
            leftover.unlink()  # the temporary file of a killed write has keys too
        yield pending
        if (text := encode_pending(pending)) != old_text:
            write_private_file(path, text)


class PendingErasureCache:
    """Reads the pending erasures only when their file has changed. Thread-safe."""

    def __init__(self, home: Home) -> None:
        self._home, self._lock = home, threading.Lock()
        self._signature: tuple[int, ...] = ()
        self._pending = PendingErasures()

    def get(self) -> PendingErasures:
        """Returns the current state, which is the same object until the file changes."""
        with self._lock:
            signature = file_signature(self._home.pending_erasures)
            if signature != self._signature:
                self._pending, self._signature = read_pending(self._home), signature
            return self._pending


@contextmanager
def runner_lock(home: Home) -> Iterator[None]:
    """Holds the lock of the one process that works on requests. Raises Conflict if it is taken."""
    lock = WriterLock(home.run / "erasure.lock", "an erasure")
    try:
        yield
    finally:
        lock.release()


def check_not_paused(stream: str, paused_streams: Sequence[str]) -> None:
    """Raises StreamPaused if the stream is one of ``paused_streams``."""
    if stream in paused_streams:
        raise StreamPaused(
            f"stream {stream} is paused for an erasure, and will catch up afterward",
            "Run: tondo features erasures",
        )


def wait_for_erasures(home: Home, loaded_table: str | None = None) -> None:
    """Blocks a join, or a load into ``loaded_table``, until pending erasures have finished.

    Raises Conflict instead if they are not making progress. A load ignores a failed request,
    whose retry may depend on that load and also cleans its rows.
    """
    cache, has_warned = PendingErasureCache(home), False
    while requests := [
        request
        for request in cache.get().requests.values()
        if loaded_table is None or (loaded_table in request.tables and not request.error)
    ]:
        for request in requests:
            if request.error or running_cluster(home.cluster) is None:
                raise Conflict(f"erasure {request.id} must finish first", RESUME_HINT)
        if not has_warned:
            _log.warning("waiting for erasure %s to finish", requests[0].id)
            has_warned = True
        threading.Event().wait(_POLL_INTERVAL_S)


def retry_after_erasures[T](home: Home, action: Callable[[], T]) -> T:
    """Runs an action. If it is refused while an erasure is at work, repeats it afterward."""
    cache = PendingErasureCache(home)
    while True:
        before = cache.get()
        try:
            return action()
        except Conflict, ErasureInProgress:
            if cache.get() is before and not before.requests:  # else it may have just finished
                raise
        wait_for_erasures(home)


def file_signature(path: Path) -> tuple[int, ...]:
    """Returns a value that changes whenever the file is replaced."""
    try:
        stat = path.stat()
    except FileNotFoundError:
        return ()
    return stat.st_ino, stat.st_mtime_ns, stat.st_size


def encode_pending(pending: PendingErasures) -> str:
    """Serializes pending erasures as JSON."""
    data = {"format": _FORMAT, **_to_json(pending)}
    return orjson.dumps(data, _to_json, orjson.OPT_PASSTHROUGH_DATACLASS).decode()


def _to_json(value: Any) -> Any:
    if isinstance(value, frozenset):
        return list(value)
    return {each.name: getattr(value, each.name) for each in fields(value)}


def _decode_stale_view(data: dict[str, Any]) -> StaleView:
    versions = frozenset(Version(**version) for version in data["versions"])
    return StaleView(**{**data, "versions": versions, "gaps": frozenset(data["gaps"])})
