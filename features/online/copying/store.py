"""A copy of online views in one SQLite file, which is the same on every kind of machine."""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import astuple
from pathlib import Path

import msgpack

from tondo.features.errors import BadInput, DamagedData, Unavailable
from tondo.features.online.change_list import ChangeList
from tondo.features.online.copying.changes import HEADS, STATE, CopyState, Frame, continues
from tondo.features.online.copying.lookups import CopiedView, read_entities
from tondo.features.online.copying.selection import Selection
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Version
from tondo.features.online.sealing import seal_cell
from tondo.features.online.store import EntityKey, OnlineReads

_FORMAT = 1
_SCHEMA = f"""
PRAGMA page_size = 16384;
PRAGMA journal_mode = WAL;
BEGIN;
CREATE TABLE views (view TEXT PRIMARY KEY, record BLOB NOT NULL);
CREATE TABLE parts (id INTEGER PRIMARY KEY AUTOINCREMENT, view TEXT, name TEXT);
CREATE TABLE cells (part INTEGER, key BLOB, cell BLOB, PRIMARY KEY (part, key)) WITHOUT ROWID;
PRAGMA user_version = {_FORMAT};
COMMIT;
"""
_WRITE_CELL = "INSERT OR REPLACE INTO cells VALUES (?, ?, ?)"
_LOCK_TIMEOUT_S = 30


class FeatureCopy(OnlineReads):
    """Serves the current version of each copied view. One thread may update it while others read.

    Reading an entity that a selection left out raises BadInput, because it would otherwise look
    like an entity without events. A file that ``is_frozen`` is never written or locked.
    """

    def __init__(self, path: Path, *, is_frozen: bool = False) -> None:
        self._path, self._read_lock = path.absolute(), threading.Lock()
        self._decoded: dict[str, tuple[bytes, CopiedView]] = {}
        self._frozen_views: dict[str, CopiedView | None] = {}
        self._change_lists: dict[str, list[ChangeList]] = {}
        self._is_frozen, self._place = is_frozen, f"a cell in {self._path}"
        with self._translate_errors():
            self._writer = self._connect("?immutable=1" if is_frozen else "")
            (file_format,) = self._writer.execute("PRAGMA user_version").fetchone()
            if file_format > _FORMAT:
                raise BadInput(f"{path} was written by a newer release", "Upgrade Tondo.")
            if not (file_format or is_frozen):
                self._writer.executescript(_SCHEMA)
            self._reader = self._writer if is_frozen else self._connect("")
            self._cursor = self._reader.cursor()
            if is_frozen:  # otherwise each lookup copies whole pages
                self._reader.execute(f"PRAGMA mmap_size = {1 << 40}")
                self._reader.execute("BEGIN")

    def versions(self, view: str) -> tuple[Version, ...]:
        state = self.state(view)
        return () if state is None else (state.version,)

    def read(self, entities: Sequence[EntityKey], at: int) -> list[EntityCells]:
        try:  # a file that never changes stays in one transaction
            with self._read_lock if self._is_frozen else self._snapshot():
                views = self._frozen_views if self._is_frozen else {}
                for name, _ in entities:
                    if name not in views:
                        views[name] = self._find_view(self._reader, name)
                return read_entities(self._cursor, views, entities, self._place)
        except sqlite3.Error:
            with self._translate_errors():
                raise

    def state(self, view: str) -> CopyState | None:
        """Returns what the copy has of a view, or None if it has nothing."""
        with self._snapshot():
            copied_view = self._find_view(self._reader, view)
        return copied_view.state if copied_view else None

    def apply(self, frames: Iterable[Frame], selection: Selection | None = None) -> CopyState:
        """Applies one view's frames atomically. Nothing changes if iterating over them raises."""
        frames = iter(frames)
        kind, data = next(frames)
        assert kind == STATE, "the first frame must be the state"
        state = CopyState.from_data(data)
        view = state.version.view
        with self._transaction() as db:
            old = self._find_view(db, view)
            keeps_heads = old is not None and continues(old.state, state)
            ids = self._keep_parts(
                view, (*state.layers, state.heads) if keeps_heads else state.layers
            )
            for name in (*state.layers, state.heads):
                ids[name] = ids.get(name) or self._add_part(view, name)
            if keeps_heads and state.positions:
                frames = self._with_change_lists(frames, state)
            else:
                self._change_lists.pop(view, None)
            for kind, name, rows in frames:
                if kind == HEADS:
                    rows = [(key, msgpack.packb(rest)) for key, *rest in rows]
                db.executemany(_WRITE_CELL, [(ids[name], k, seal_cell(k, c)) for k, c in rows])
            selections = {}
            for parts, keys in selection.values.items() if selection else ():
                part_id = selections[parts] = self._add_part(view, f"selection {parts}")
                db.executemany(_WRITE_CELL, ((part_id, key, b"") for key in sorted(keys)))
            layers = [ids[name] for name in state.layers]
            record = CopiedView(state, layers, ids[state.heads], selections).encode()
            db.execute("INSERT OR REPLACE INTO views VALUES (?, ?)", (view, record))
        return state

    def _with_change_lists(self, frames: Iterator[Frame], state: CopyState) -> Iterator[Frame]:
        """Adds a frame that tells caches what the others change, as a stream worker would."""
        keys: list[bytes] = []
        for frame in frames:
            if frame[0] == HEADS:
                keys += (key for key, *_ in frame[2])
            yield frame
        lists = self._change_lists.setdefault(
            state.version.view, [ChangeList() for _ in state.positions]
        )
        # The first partition's list gets all keys, so only it has more than its open page.
        cells = [
            dict(each.append(() if partition else keys, head.offset))
            for partition, (each, head) in enumerate(zip(lists, state.positions, strict=True))
        ]
        positions = [*map(astuple, state.positions)]
        rows = [(key, [each.get(key) for each in cells], positions) for key in cells[0]]
        yield HEADS, state.heads, rows

    def count_entities(self, view: str) -> int:
        """Returns the number of a view's entities that have cells."""
        query = """SELECT count(DISTINCT key) FROM cells WHERE length(cell) > 0
                   AND part IN (SELECT id FROM parts WHERE view = ?)"""
        with self._snapshot():
            return int(self._reader.execute(query, (view,)).fetchone()[0])

    def keep_only(self, views: Collection[str]) -> None:
        """Removes all other views."""
        with self._transaction() as db:
            for (view,) in db.execute("SELECT view FROM views").fetchall():
                if view not in views:
                    self._keep_parts(view, ())
                    self._change_lists.pop(view, None)
                    db.execute("DELETE FROM views WHERE view = ?", (view,))

    def purge(self) -> None:
        """Empties the write-ahead log, so that no file has the cells that were deleted."""
        with self._translate_errors():
            is_busy, *_ = self._writer.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
        if is_busy:
            raise Unavailable(f"another process is reading {self._path}")

    def freeze(self) -> None:
        """Closes the copy, and leaves a single file that can be opened with ``is_frozen``."""
        with self._translate_errors():
            self._reader.close()
            self._writer.execute("PRAGMA journal_mode = DELETE")
        self.close()

    def close(self) -> None:
        """Closes the file."""
        with self._read_lock:
            self._reader.close()
            self._writer.close()

    def _connect(self, options: str) -> sqlite3.Connection:
        db = sqlite3.connect(
            self._path.as_uri() + options,
            timeout=_LOCK_TIMEOUT_S,
            isolation_level=None,
            check_same_thread=False,
            uri=True,
        )
        db.executescript("PRAGMA secure_delete = ON; PRAGMA trusted_schema = OFF")
        return db

    def _find_view(self, db: sqlite3.Connection, view: str) -> CopiedView | None:
        row = db.execute("SELECT record FROM views WHERE view = ?", (view,)).fetchone()
        if row is None:
            return None
        cached = self._decoded.get(view)
        if cached is None or cached[0] != row[0]:
            cached = self._decoded[view] = row[0], CopiedView.decode(row[0])
        return cached[1]

    def _keep_parts(self, view: str, names: Collection[str]) -> dict[str, int]:
        """Deletes a view's other parts, and returns the ids of those that remain."""
        db = self._writer
        ids = dict(db.execute("SELECT name, id FROM parts WHERE view = ?", (view,)).fetchall())
        for name in ids.keys() - set(names):
            db.execute("DELETE FROM cells WHERE part = ?", (ids[name],))
            db.execute("DELETE FROM parts WHERE id = ?", (ids.pop(name),))
        return ids

    def _add_part(self, view: str, name: str) -> int:
        query = "INSERT INTO parts (view, name) VALUES (?, ?)"
        return self._writer.execute(query, (view, name)).lastrowid or 0

    @contextmanager
    def _snapshot(self) -> Iterator[None]:
        with self._read_lock, self._translate_errors():
            if self._is_frozen:
                yield
                return
            self._reader.execute("BEGIN")
            try:
                yield
            finally:
                self._reader.execute("ROLLBACK")

    @contextmanager
    def _transaction(self) -> Iterator[sqlite3.Connection]:
        with self._translate_errors():
            self._writer.execute("BEGIN IMMEDIATE")
            try:
                yield self._writer
                self._writer.execute("COMMIT")
            except BaseException:
                with suppress(sqlite3.Error):  # a full disk has already ended the transaction
                    self._writer.execute("ROLLBACK")
                raise

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except (sqlite3.OperationalError, sqlite3.ProgrammingError) as error:
            raise Unavailable(
                f"cannot use {self._path}: {error}",
                "Check that the disk is writable and has free space.",
            ) from error
        except sqlite3.DatabaseError as error:
            raise DamagedData(
                f"{self._path} is damaged: {error}", "Stop the process, and remove the file."
            ) from error
