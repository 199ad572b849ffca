"""The SQL-backed model registry. Writes are durable before they are acknowledged."""

from __future__ import annotations

import hashlib
import re
import sqlite3
import threading
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import orjson

from tondo.features.errors import BadInput, Conflict, DamagedData, NotFound, Unavailable
from tondo.features.system.clock import Clock
from tondo.features.values.naming import close_matches
from tondo.training.gallery import index
from tondo.training.gallery.audit import AuditEntry, next_entry, recorded_state, verify_chain
from tondo.training.gallery.database import NO_LIMIT, Database, SqlConnection, copy_store
from tondo.training.gallery.database_file import MemoryDatabase, resolve_database
from tondo.training.gallery.model_version import (
    AliasMove,
    ModelVersion,
    check_alias,
    check_draft,
    check_not_pruned,
    from_data,
    to_data,
)
from tondo.training.gallery.placeholders import BindParameters, placeholders
from tondo.training.gallery.port import Audit, Gallery
from tondo.training.gallery.schema import CONTENT_BYTES_SQL, SCHEMA, create_format_2_tables
from tondo.training.gallery.search import FIELDS, Search, check_names, check_search

_FORMAT_VERSION = 2
_LABEL_PATTERN = re.compile(r"[A-Za-z][A-Za-z0-9_-]*")
_SELECT_AUDIT = "SELECT position, at, actor, action, subject, data, previous, hash FROM audit"
_SELECT_VERSIONS = """SELECT content,
    (SELECT json_group_object(name, value) FROM labels l
        WHERE (l.family, l.version) = (v.family, v.version)),
    (SELECT at FROM pruned p WHERE (p.family, p.version) = (v.family, v.version))
FROM versions v"""
_WHERE_VERSION = "WHERE family = $1 AND version = $2"
_SELECT_MOVES = "SELECT family, alias, target, previous, at, actor, reason FROM alias_moves"


@dataclass(frozen=True, slots=True)
class _PendingDraft:
    """A queued draft, with a future that resolves once its version is committed."""

    draft: ModelVersion
    version: Future[ModelVersion]


@dataclass(frozen=True, slots=True)
class _AuditChange:
    """A change to record in the audit log."""

    at: int
    actor: str
    action: str
    subject: str
    data: Mapping[str, Any]


class SqlGallery(Gallery, Audit):
    """A thread-safe model registry backed by a SQL database.

    ``path`` is a SQLite file or a ``Database``. Only one process can write; others get Conflict.
    With ``read_only``, any process can open an existing registry, even while a writer is connected.
    Close it after use, or use it in a ``with`` statement.
    """

    def __init__(
        self,
        path: Path | Database,
        clock: Clock,
        *,
        who: str = "a registry writer",
        read_only: bool = False,
    ) -> None:
        self._clock = clock
        self._database = resolve_database(path)
        self._mutex = threading.RLock()
        self._waiting = deque[_PendingDraft]()
        with self._translate_errors():
            self._db = (
                self._open_reader()
                if read_only
                else self._database.open_writer(SCHEMA, who, _upgrade)
            )
            self._is_indexed = _has_index(self._db)

    def __enter__(self) -> SqlGallery:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connection, and releases the writer lock if it is held."""
        with self._mutex:
            self._db.close()

    def _open_reader(self) -> SqlConnection:
        if not self._database.exists():
            message = f"model registry not found at {self._database}"
            raise NotFound(message, "Train a model: tondo train MODEL.")
        db = self._database.reader(SCHEMA)
        if not _has_index(db):
            create_format_2_tables(db, read_only=True)
        return db

    def create(self, draft: ModelVersion) -> ModelVersion:
        """Registers a draft. Concurrent calls are batched into one commit."""
        check_draft(draft)
        pending_draft = _PendingDraft(draft, Future())
        self._waiting.append(pending_draft)
        with self._mutex:  # the thread that holds the lock registers all queued drafts
            if not pending_draft.version.done():
                self._create_all([self._waiting.popleft() for _ in range(len(self._waiting))])
        return pending_draft.version.result()

    def _create_all(self, drafts: Sequence[_PendingDraft]) -> None:
        """Registers drafts in one transaction, and retries them individually if it fails."""
        try:
            with self._transaction():
                versions = self._register([pending_draft.draft for pending_draft in drafts])
        except BaseException as error:
            if len(drafts) > 1 and isinstance(error, Exception):
                for pending_draft in drafts:
                    self._create_all([pending_draft])
                return
            for pending_draft in drafts:
                pending_draft.version.set_exception(error)
            return
        for pending_draft, version in zip(drafts, versions, strict=True):
            pending_draft.version.set_result(version)

    def _register(self, drafts: Sequence[ModelVersion]) -> list[ModelVersion]:
        """Registers a batch of drafts, reading and writing each table once."""
        latest_numbers, versions_by_run = (
            self._latest_version_numbers(drafts),
            self._versions_by_run(drafts),
        )
        now, versions, new_versions, changes = self._clock.now(), [], [], []
        for draft in drafts:
            run_key = draft.family, draft.lineage.run_id
            version = versions_by_run.get(run_key)
            if version is None:
                latest_numbers[draft.family] = latest_numbers.get(draft.family, 0) + 1
                version = replace(draft, version=latest_numbers[draft.family], created_at=now)
                new_versions.append(
                    (version, orjson.dumps(to_data(version), option=orjson.OPT_SORT_KEYS))
                )
                if draft.lineage.run_id:
                    versions_by_run[run_key] = version
            elif version.digest != draft.digest:
                raise Conflict(
                    f"run {draft.lineage.run_id!r} already registered {version.name} with another "
                    "package",
                    "Start a new run for each version.",
                )
            versions.append(version)
        rows = [(v.family, v.version, v.digest, v.lineage.run_id, now, c) for v, c in new_versions]
        self._db.executemany("INSERT INTO versions VALUES ($1, $2, $3, $4, $5, $6)", rows)
        index.add(self._db, [version for version, _ in new_versions])
        for version, content in new_versions:
            # The content digest makes later tampering detectable.
            digest = hashlib.sha256(content).hexdigest()
            data = {"digest": version.digest, "content": digest, "run": version.lineage.run_id}
            changes.append(_AuditChange(now, version.owner, "create", version.name, data))
        self._append_audit_entries(*changes)
        return versions

    def _latest_version_numbers(self, drafts: Iterable[ModelVersion]) -> dict[str, int]:
        """Returns the latest version number for each draft's family, omitting new families."""
        families = sorted({draft.family for draft in drafts})
        select_sql = "SELECT family, max(version) FROM versions"
        query = f"{select_sql} WHERE family IN ({placeholders(len(families))}) GROUP BY family"
        return dict(self._db.execute(query, families).fetchall())

    def _versions_by_run(
        self, drafts: Iterable[ModelVersion]
    ) -> dict[tuple[str, str], ModelVersion]:
        """Returns the versions already registered by the drafts' runs, by (family, run ID)."""
        run_ids = sorted({draft.lineage.run_id for draft in drafts} - {""})
        families = sorted({draft.family for draft in drafts})
        if not run_ids:
            return {}
        params = BindParameters()
        where = f"family IN ({params.bind(*families)}) AND run IN ({params.bind(*run_ids)})"
        rows = self._db.execute(f"{_SELECT_VERSIONS} WHERE {where} AND run != ''", params.values)
        return {(v.family, v.lineage.run_id): v for v in map(_version_from_row, rows)}

    def get(self, family: str, reference: int | str) -> ModelVersion:
        with self._read_access():
            number = reference
            if isinstance(reference, str):
                number = self._resolve_alias(family, reference) or 0
            versions = self._read_versions([(family, number)])
            if not versions:
                raise self._not_found_error(family, reference)
            return versions[0]

    def _read_versions(self, names: Iterable[tuple[str, int | str]]) -> tuple[ModelVersion, ...]:
        """Reads the given versions, skipping any that do not exist."""
        rows = (
            self._db.execute(f"{_SELECT_VERSIONS} {_WHERE_VERSION}", name).fetchone()
            for name in names
        )
        return tuple(_version_from_row(row) for row in rows if row is not None)

    def list(self, family: str | None = None) -> tuple[ModelVersion, ...]:
        where, values = ("", ()) if family is None else ("WHERE family = $1", (family,))
        with self._read_access():
            rows = self._db.execute(f"{_SELECT_VERSIONS} {where} ORDER BY family, version", values)
            return tuple(map(_version_from_row, rows))

    def families(self) -> tuple[str, ...]:
        with self._read_access():
            rows = self._db.execute("SELECT DISTINCT family FROM versions ORDER BY family")
            return tuple(family for (family,) in rows)

    def search(self, search: Search) -> tuple[ModelVersion, ...]:
        check_search(search)
        with self._read_access():
            if not self._is_indexed:
                index_all_versions(self._db)  # in the memory of this reader
                self._is_indexed = True
            names = index.find(self._db, search)
            if not names:
                check_names(search, index.attribute_names(self._db))
            return self._read_versions(names)

    def label(
        self, family: str, version: int, labels: Mapping[str, str | None], *, actor: str = ""
    ) -> ModelVersion:
        with self._transaction():
            old_version = self.get(family, version)
            _check_labels(labels)
            pairs = sorted({**old_version.labels, **labels}.items())
            new_version = replace(
                old_version, labels={name: text for name, text in pairs if text is not None}
            )
            self._db.execute(f"DELETE FROM labels {_WHERE_VERSION}", (family, version))
            rows = [(family, version, *pair) for pair in new_version.labels.items()]
            self._db.executemany("INSERT INTO labels VALUES ($1, $2, $3, $4)", rows)
            self._reindex(family, version)
            data = {"labels": dict(labels)}
            self._append_audit_entries(
                _AuditChange(self._clock.now(), actor, "label", new_version.name, data)
            )
            return new_version

    def prune(self, versions: Iterable[tuple[str, int]], *, actor: str = "") -> None:
        with self._transaction():
            for family, number in versions:
                version = self.get(family, number)
                if aliases := self._version_aliases(family, number):
                    raise Conflict(
                        f"cannot prune {version.name}: it is in use as {', '.join(aliases)}",
                        "Nothing was changed. Run the command again.",
                    )
                if version.pruned_at is None:
                    now = self._clock.now()
                    self._db.execute(
                        "INSERT INTO pruned VALUES ($1, $2, $3)", (family, number, now)
                    )
                    self._reindex(family, number)
                    data = {"digest": version.digest}
                    self._append_audit_entries(
                        _AuditChange(now, actor, "prune", version.name, data)
                    )

    def restore(self, family: str, version: int, *, actor: str = "") -> None:
        with self._transaction():
            model_version = self.get(family, version)
            if model_version.pruned_at is not None:
                self._db.execute(f"DELETE FROM pruned {_WHERE_VERSION}", (family, version))
                self._reindex(family, version)
                data = {"digest": model_version.digest}
                self._append_audit_entries(
                    _AuditChange(self._clock.now(), actor, "restore", model_version.name, data)
                )

    def move_alias(
        self,
        family: str,
        alias: str,
        to: int | None,
        expect: int | None,
        *,
        actor: str = "",
        reason: str = "",
    ) -> AliasMove:
        check_alias(alias)
        with self._transaction():
            if to is not None:
                check_not_pruned(self.get(family, to))
            old_target = self._resolve_alias(family, alias)
            if old_target != expect:
                raise Conflict(
                    f"expected {alias} of {family} to be {_format_version(expect)}, "
                    f"but it is {_format_version(old_target)}",
                    "The alias has been moved. Check which version it points to, then retry.",
                )
            move = AliasMove(family, alias, to, old_target, self._clock.now(), actor, reason)
            self._write_alias_move(move)
            for number in (old_target, to):
                if number is not None:
                    self._reindex(family, number)
            data = {"alias": alias, "to": to, "from": old_target, "reason": reason}
            self._append_audit_entries(_AuditChange(move.at, actor, "move_alias", family, data))
            return move

    def history(self, family: str) -> tuple[AliasMove, ...]:
        with self._read_access():
            rows = self._db.execute(
                f"{_SELECT_MOVES} WHERE family = $1 ORDER BY position", (family,)
            )
            return tuple(AliasMove(*row) for row in rows)

    def entries(self, after: int = 0, limit: int | None = None) -> tuple[AuditEntry, ...]:
        query = f"{_SELECT_AUDIT} WHERE position > $1 ORDER BY position LIMIT $2"
        with self._read_access():
            rows = self._db.execute(query, (after, NO_LIMIT if limit is None else limit))
            return tuple(_entry_from_row(row) for row in rows)

    def position(self) -> int:
        with self._read_access():
            return int(self._db.execute("SELECT max(position) FROM audit").fetchone()[0] or 0)

    def verify(self) -> int:
        with self._read_access(), self._db.snapshot():
            entries = self.entries()
            count, expected_state, actual_state = (
                verify_chain(entries),
                recorded_state(entries),
                self._state(),
            )
        for kind, name in expected_state.keys() | actual_state.keys():
            if expected_state.get((kind, name)) != actual_state.get((kind, name)):
                raise DamagedData(
                    f"{kind} {name} does not match the audit log",
                    "Restore the registry from a backup.",
                )
        return count

    def _state(self) -> dict[tuple[str, Any], Any]:
        """Reads the actual registry state, in the same form as ``recorded_state``."""
        state: dict[tuple[str, Any], Any] = {}
        query = f"SELECT family, version, {CONTENT_BYTES_SQL[self._db.dialect]} FROM versions"
        for family, number, content in self._db.execute(query):
            state["version", f"{family}:{number}"] = hashlib.sha256(content).hexdigest()
        for family, alias, number in self._db.execute("SELECT family, alias, version FROM aliases"):
            state["alias", (family, alias)] = number
        for family, number, name, text in self._db.execute("SELECT * FROM labels"):
            state["label", (f"{family}:{number}", name)] = text
        for family, number, pruned_at in self._db.execute("SELECT * FROM pruned"):
            state["pruned", f"{family}:{number}"] = pruned_at
        return state

    def _reindex(self, family: str, version: int) -> None:
        """Updates a version's entries in the search index."""
        index.upsert(self._db, self.get(family, version), self._version_aliases(family, version))

    def _version_aliases(self, family: str, version: int) -> Sequence[str]:
        """Returns the aliases that point to a version."""
        rows = self._db.execute(f"SELECT alias FROM aliases {_WHERE_VERSION}", (family, version))
        return [alias for (alias,) in rows]

    def _write_alias_move(self, move: AliasMove) -> None:
        key = (move.family, move.alias)
        self._db.execute("DELETE FROM aliases WHERE family = $1 AND alias = $2", key)
        if move.to is not None:
            self._db.execute("INSERT INTO aliases VALUES ($1, $2, $3)", (*key, move.to))
        row = (*key, move.to, move.previous, move.at, move.actor, move.reason)
        next_position = "(SELECT coalesce(max(position), 0) + 1 FROM alias_moves)"
        self._db.execute(
            f"INSERT INTO alias_moves VALUES ({next_position}, $1, $2, $3, $4, $5, $6, $7)", row
        )

    def _append_audit_entries(self, *changes: _AuditChange) -> None:
        """Appends changes to the audit log."""
        row = self._db.execute(f"{_SELECT_AUDIT} ORDER BY position DESC LIMIT 1").fetchone()
        last_entry, rows = _entry_from_row(row) if row else None, []
        for change in changes:
            entry = last_entry = next_entry(
                last_entry,
                at=change.at,
                actor=change.actor,
                action=change.action,
                subject=change.subject,
                data=change.data,
            )
            content = orjson.dumps(change.data, option=orjson.OPT_SORT_KEYS)
            fields = (entry.position, entry.at, entry.actor, entry.action, entry.subject, content)
            rows.append((*fields, entry.previous, entry.hash))
        self._db.executemany("INSERT INTO audit VALUES ($1, $2, $3, $4, $5, $6, $7, $8)", rows)

    def _resolve_alias(self, family: str, alias: str) -> int | None:
        query = "SELECT version FROM aliases WHERE family = $1 AND alias = $2"
        row = self._db.execute(query, (family, alias)).fetchone()
        return int(row[0]) if row else None

    def _not_found_error(self, family: str, reference: int | str) -> NotFound:
        query = "SELECT count(*) FROM versions WHERE family = $1"
        (count,) = self._db.execute(query, (family,)).fetchone()
        if count:
            subject = (
                f"alias {reference!r}" if isinstance(reference, str) else f"version {reference}"
            )
            return NotFound(
                f"{family} has no {subject}", f"See its {count} version(s) with tondo models list."
            )
        families = self.families()
        suggestions = close_matches(family, families) or families[:3]
        hint = (
            f"Did you mean {', '.join(suggestions)}?"
            if suggestions
            else "Train a model: tondo train MODEL."
        )
        return NotFound(f"model family {family!r} not found in the registry", hint)

    @contextmanager
    def _read_access(self) -> Iterator[None]:
        with self._mutex, self._translate_errors():
            yield

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        with self._mutex, self._translate_errors(), self._db.transaction():
            yield

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.OperationalError as error:
            raise Unavailable(
                f"cannot use the model registry at {self._database}: {error}",
                "Check that the folder is writable and the disk is not full. Nothing was changed.",
            ) from error
        except sqlite3.DatabaseError as error:
            if type(error) is not sqlite3.DatabaseError:
                raise
            raise DamagedData(
                f"the model registry at {self._database} is damaged: {error}",
                "Restore the file from a backup.",
            ) from error


class MemoryGallery(SqlGallery):
    """An in-memory model registry for tests and experiments."""

    def __init__(self, clock: Clock) -> None:
        super().__init__(MemoryDatabase(), clock)


def copy_gallery(source: Database, target: Database, clock: Clock) -> None:
    """Atomically copies a registry into an empty database.

    Raises Conflict if the database has other versions.
    """

    def copy_tables(db: SqlConnection) -> None:
        _upgrade(db)
        if copy_store(source_db, db, "audit", _TABLES_TO_COPY):
            index_all_versions(db)

    writer_name = "a registry copy operation"
    with SqlGallery(source, clock, who=writer_name), closing(source.reader(SCHEMA)) as source_db:
        target.open_writer(SCHEMA, writer_name, copy_tables).close()


_TABLES_TO_COPY = ("versions", "aliases", "alias_moves", "labels", "pruned")
"""The tables to copy in addition to the audit log. The search index is rebuilt."""


def _upgrade(db: SqlConnection) -> None:
    """Upgrades a format 1 database by building its search index."""
    if not _has_index(db):
        create_format_2_tables(db)
        index_all_versions(db)
        db.set_format_version(_FORMAT_VERSION)


def _has_index(db: SqlConnection) -> bool:
    return db.format_version() >= _FORMAT_VERSION


def index_all_versions(db: SqlConnection) -> None:
    """Indexes all versions."""
    aliases: dict[tuple[str, int], list[str]] = {}
    for family, alias, version in db.execute("SELECT family, alias, version FROM aliases"):
        aliases.setdefault((family, version), []).append(alias)
    rows = db.execute(f"{_SELECT_VERSIONS} ORDER BY created_at, family, version").fetchall()
    for version in map(_version_from_row, rows):
        index.upsert(db, version, aliases.get((version.family, version.version), ()))


def _check_labels(names: Iterable[str]) -> None:
    """Raises BadInput for an invalid or reserved label name."""
    for name in names:
        if name in FIELDS or not _LABEL_PATTERN.fullmatch(name):
            raise BadInput(
                f"{name!r} is not a valid label name",
                "Use letters, digits, - and _. These names are reserved: "
                f"{', '.join(sorted(FIELDS))}.",
            )


def _format_version(version: int | None) -> str:
    return "unset" if version is None else f"version {version}"


def _version_from_row(row: tuple[bytes, str, int | None]) -> ModelVersion:
    content, labels, pruned_at = row
    mutable_fields = {"labels": orjson.loads(labels), "pruned_at": pruned_at}
    return from_data({**orjson.loads(content), **mutable_fields})


def _entry_from_row(row: tuple[Any, ...]) -> AuditEntry:
    position, timestamp, actor, action, subject, data, previous_hash, digest = row
    return AuditEntry(
        position, timestamp, actor, action, subject, orjson.loads(data), previous_hash, digest
    )
