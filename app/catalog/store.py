"""The database-backed catalog that stores resources, statuses and change history."""

from __future__ import annotations

import sqlite3
import threading
import weakref
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import orjson

from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.documents import (
    deserialize_resource,
    deserialize_status,
    serialize_resource,
    serialize_status,
)
from tondo.app.catalog.event_chain import (
    CONTENT_DIGEST_KEY,
    ChainVerification,
    append,
    resource_digest,
    upgrade,
    verify,
)
from tondo.app.catalog.kinds import KINDS
from tondo.app.catalog.resources import Resource, Status, StoredResource, is_same_except_origin
from tondo.app.catalog.reuse import reuse
from tondo.app.catalog.schema import SCHEMA, STATUS_PHASE_SQL
from tondo.app.errors import Conflict, DamagedData, NotFound, Unavailable
from tondo.features.system.clock import Clock
from tondo.features.values.naming import did_you_mean
from tondo.training.gallery.database import NO_LIMIT, Database, SqlConnection, copy_store
from tondo.training.gallery.database_file import resolve_database
from tondo.training.gallery.placeholders import BindParameters, placeholders

_PREVIOUS_KEY, _PREVIOUS_METADATA_KEY = "was", "worded"
"""The event data keys that hold the replaced or deleted resource.

The second key is used if only metadata changed.
"""
PHASE_ACTION = "phase"
"""The event action for a phase transition. Its data contains ``from`` and ``to``."""
_LIKE_ESCAPES = str.maketrans({char: f"!{char}" for char in "!%_"})
"""Escapes wildcard characters in a LIKE pattern."""
_COLUMNS = "kind, name, generation, version, created, updated, resource, status"
_UPSERT_SQL = f"""INSERT INTO resources ({_COLUMNS}) VALUES ($1, $2, $3, $4, $5, $6, $7, $8)
    ON CONFLICT (kind, name) DO UPDATE SET generation = excluded.generation,
    version = excluded.version, created = excluded.created, updated = excluded.updated,
    resource = excluded.resource, status = excluded.status"""

_resources_by_blob = weakref.WeakValueDictionary[bytes, Resource]()
"""The resources that this process holds, so that a list decodes only those that have changed."""


@dataclass(frozen=True, slots=True)
class CatalogEvent:
    """An entry in the catalog's audit log. ``at`` is its timestamp (UTC µs).

    ``was`` is the resource before the update or deletion. Releases before 0.2 recorded it only for
    semantic changes to feature definitions.
    """

    position: int
    at: int
    kind: str
    name: str
    action: str
    actor: str
    generation: int
    data: dict[str, Any]
    was: Resource | None = None


class Catalog:
    """Stores resources and their change history, using compare-and-set writes.

    ``path`` is a SQLite file or a ``Database``. The catalog is thread-safe, but only one process
    may open it for writing. A second writer raises a Conflict that identifies the lock holder. With
    ``read_only``, no lock is acquired.
    """

    def __init__(
        self,
        path: Path | Database,
        clock: Clock,
        *,
        who: str = "a catalog writer",
        read_only: bool = False,
    ) -> None:
        self._clock = clock
        self._mutex = threading.RLock()
        self._row_cache: dict[tuple[str, str], tuple[Any, StoredResource]] = {}
        database = resolve_database(path)
        self._location = str(database)
        try:
            if read_only:
                self._db = database.reader(SCHEMA)
            else:
                self._db = database.open_writer(SCHEMA, who, lambda db: upgrade(db, clock.now()))
        except sqlite3.Error as error:
            raise Unavailable(f"cannot open catalog {database}: {error}") from error

    def __enter__(self) -> Catalog:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connection and releases the write lock, if held."""
        with self._mutex:
            self._db.close()

    def get(self, kind: str, name: str) -> StoredResource:
        """Returns a resource, or raises NotFound with suggestions for similar names."""
        stored_resource = self.find(kind, name)
        if stored_resource is None:
            query = "SELECT name FROM resources WHERE kind = $1 ORDER BY name"
            with self._lock():
                names = [row[0] for row in self._db.execute(query, (kind,))]
            raise NotFound(f"{kind} {name!r} not found", did_you_mean(name, names, kind))
        return stored_resource

    def find(self, kind: str, name: str) -> StoredResource | None:
        """Returns a resource, or None if it does not exist."""
        return next(iter(self._select("WHERE kind = $1 AND name = $2", kind, name)), None)

    def list(self, *kinds: str) -> tuple[StoredResource, ...]:
        """Returns all resources of the given kinds (default: all), sorted by kind and name."""
        clauses = f"WHERE kind IN ({placeholders(len(kinds))})" if kinds else ""
        return self._select(f"{clauses} ORDER BY kind, name", *kinds)

    def list_page(
        self, *kinds: str, limit: int, after: str = "", named: str = ""
    ) -> tuple[StoredResource, ...]:
        """Returns up to ``limit`` resources sorted by address, starting after ``after``.

        ``named`` filters names by a case-insensitive substring.
        """
        clauses = (
            f"WHERE kind IN ({placeholders(len(kinds), start=5)}) AND (kind, name) > ($1, $2)"
            " AND lower(name) LIKE $3 ESCAPE '!' ORDER BY kind, name LIMIT $4"
        )
        kind, _, name = after.partition("/")
        like_pattern = f"%{named.lower().translate(_LIKE_ESCAPES)}%"
        return self._select(clauses, kind, name, like_pattern, limit, *kinds)

    def newest(self, kind: str, limit: int, offset: int = 0) -> tuple[StoredResource, ...]:
        """Returns the most recently created resources of a kind, newest first."""
        clauses = "WHERE kind = $1 ORDER BY created DESC, name DESC LIMIT $2 OFFSET $3"
        return self._select(clauses, kind, limit, offset)

    def resources(self, *kinds: str) -> tuple[Resource, ...]:
        """Returns the resources of these kinds (default: all) without their statuses."""
        return self.reuse(ordered := sorted({*kinds} or KINDS), _list_resources, *ordered)

    def reuse[T](self, kinds: Sequence[str], compute: Callable[..., T], *arguments: Hashable) -> T:
        """Returns ``compute(self, *arguments)``, kept until a resource of ``kinds`` changes.

        All of a process's catalogs share it. It must read no status, and never be changed.
        """
        key = (self._location, compute, *arguments)
        with self._lock():
            return reuse(self._db, key, kinds, lambda: compute(self, *arguments))

    def creation_times(self, *kinds: str) -> dict[str, int]:
        """Maps the address of each resource of the given kinds to its creation time (UTC µs)."""
        kind_placeholders = placeholders(len(kinds))
        query = f"SELECT kind, name, created FROM resources WHERE kind IN ({kind_placeholders})"
        with self._lock():
            rows = self._db.execute(query, kinds).fetchall()
        return {f"{kind}/{name}": created_at for kind, name, created_at in rows}

    def revision(self, *kinds: str) -> str:
        """Returns a token that changes with the resources of these kinds (default: all).

        Statuses and audit notes do not count. The token has the hash of the history, so catalogs
        with the same token have the same resources.
        """
        return self.reuse(ordered := sorted({*kinds} or KINDS), Catalog._read_revision, *ordered)

    def _read_revision(self, *kinds: str) -> str:
        # || keeps SQLite from using the index of kinds, which would sort all their events.
        query = f"""SELECT position, hash FROM events WHERE action IN ('create', 'update', 'delete')
            AND kind || '' IN ({placeholders(len(kinds))}) ORDER BY position DESC LIMIT 1"""
        last_change = self._db.execute(query, kinds).fetchone()
        return "{}.{}".format(*last_change) if last_change else ""

    def list_by_prefix(self, kind: str, prefix: str, since: int = 0) -> tuple[StoredResource, ...]:
        """Returns the resources of a kind whose names start with ``prefix``, sorted by name.

        Skips those that were created before ``since`` (UTC µs).
        """
        upper_bound = prefix[:-1] + chr(ord(prefix[-1]) + 1)
        clauses = "WHERE kind = $1 AND name >= $2 AND name < $3 AND created >= $4 ORDER BY name"
        return self._select(clauses, kind, prefix, upper_bound, since)

    def list_created_since(self, kind: str, since: int) -> tuple[StoredResource, ...]:
        """Returns resources of a kind created at or after ``since`` (UTC µs), sorted by name."""
        return self._select("WHERE kind = $1 AND created >= $2 ORDER BY name", kind, since)

    def list_by_phase(self, kind: str, *phases: str) -> tuple[StoredResource, ...]:
        """Returns the resources of a kind that are in any of ``phases``, sorted by name."""
        clauses = (
            f"WHERE kind = $1 AND {STATUS_PHASE_SQL[self._db.dialect]}"
            f" IN ({placeholders(len(phases), start=2)}) ORDER BY name"
        )
        return self._select(clauses, kind, *phases)

    def resource_revisions(self) -> dict[str, str]:
        """Maps each resource address to a revision token that ignores status updates."""
        query = "SELECT kind || '/' || name, version || '@' || updated FROM resources"
        with self._lock():
            return dict(self._db.execute(query).fetchall())

    def write(
        self, changes: Sequence[Put | Delete], actor: str = "", reason: str = ""
    ) -> tuple[StoredResource, ...]:
        """Applies changes atomically and returns the written resources.

        Raises Conflict if a resource was modified concurrently.
        """
        audit_data = {"reason": reason} if reason else {}
        stored_resources = []
        with self.transaction():
            for change in changes:
                if isinstance(change, Put):
                    stored_resources.append(self._put(change, actor, audit_data))
                else:
                    self._delete(change, actor, audit_data)
        return tuple(stored_resources)

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Runs the enclosed changes in one transaction."""
        with self._lock(), nullcontext() if self._db.in_transaction else self._db.transaction():
            yield

    def set_status(
        self, kind: str, name: str, status: Status, expect: Status | None = None
    ) -> StoredResource:
        """Writes a status, without changing the resource's version. Raises NotFound.

        If ``expect`` is set and differs from the stored status, the write is skipped.
        """
        with self.transaction():
            stored_resource = self.get(kind, name)
            if stored_resource.status == status or (
                expect is not None and stored_resource.status != expect
            ):
                return stored_resource
            data = serialize_status(status)
            query = "UPDATE resources SET status = $1 WHERE kind = $2 AND name = $3"
            self._db.execute(query, (orjson.dumps(data), kind, name))
            if stored_resource.status.phase != status.phase:
                transition = {"from": stored_resource.status.phase, "to": status.phase}
                if target := status.detail.get("target"):
                    transition["version"] = target["version"]
                self._record_event(
                    kind, name, stored_resource.generation, PHASE_ACTION, "control", transition
                )
            return replace(stored_resource, status=status)

    def order(
        self,
        kind: str,
        name: str,
        update_status: Callable[[Status, int], Status],
        actor: str,
        data: Mapping[str, Any],
    ) -> StoredResource:
        """Applies a user command to a resource's status and records it in the audit log.

        ``update_status`` takes the current status and the time (UTC µs) and returns the new status.
        """
        with self.transaction():
            stored_resource = self.get(kind, name)
            status = update_status(stored_resource.status, self._clock.now())
            self._record_event(kind, name, stored_resource.generation, "order", actor, data)
            return self.set_status(kind, name, status)

    def note(self, kind: str, name: str, action: str, actor: str, data: Mapping[str, Any]) -> None:
        """Records an audit event for an object that is not stored in the catalog.

        ``action`` must not be create, update or delete, which ``verify`` checks against resources.
        """
        with self.transaction():
            self._record_event(kind, name, 0, action, actor, data)

    def position(self) -> int:
        """Returns the position of the latest event, or 0 if the audit log is empty."""
        with self._lock():
            return int(self._db.execute("SELECT max(position) FROM events").fetchone()[0] or 0)

    def events(
        self,
        kind: str | None = None,
        name: str | None = None,
        after: int = 0,
        since: int = 0,
        limit: int | None = None,
        action: str | None = None,
    ) -> tuple[CatalogEvent, ...]:
        """Returns up to ``limit`` events, oldest first, of any or one kind, name and action.

        Skips events up to and including position ``after``, and events before ``since`` (UTC µs).
        """
        # The index is only faster for one resource: || keeps SQLite from using it for a whole kind.
        kind_clause = "kind || '' =" if name is None else "kind ="
        filters = {kind_clause: kind, "name =": name, "position >": after, "at >=": since}
        filters["action ="] = action
        params = BindParameters()
        predicates = [
            f"{clause} {params.bind(v)}" for clause, v in filters.items() if v is not None
        ]
        row_limit = NO_LIMIT if limit is None else limit
        query = (
            "SELECT position, at, kind, name, action, actor, generation, data FROM events"
            f" WHERE {' AND '.join(predicates)} ORDER BY position LIMIT {params.bind(row_limit)}"
        )
        with self._lock():
            rows = self._db.execute(query, params.values).fetchall()
        return tuple(_decode_event(row) for row in rows)

    def verify(self) -> ChainVerification:
        """Raises DamagedData if the audit log was altered or a resource does not match it."""
        with self._lock(), self._db.snapshot():
            return verify(self._db)

    def replaced(self, kind: str) -> tuple[Resource, ...]:
        """Returns the deleted and superseded generations of a kind's resources, oldest first."""
        return self.reuse([kind], Catalog._read_replaced, kind)

    def _read_replaced(self, kind: str) -> tuple[Resource, ...]:
        query = "SELECT data FROM events WHERE kind = $1 AND action != 'create' ORDER BY position"
        with self._lock():
            events = [orjson.loads(data) for (data,) in self._db.execute(query, (kind,))]
        return tuple(
            deserialize_resource(data[_PREVIOUS_KEY]) for data in events if _PREVIOUS_KEY in data
        )

    def names_by_fingerprint(self, kind: str) -> Mapping[str, str]:
        """Maps the fingerprint of every generation of a kind's resources to the resource's name."""
        return self.reuse([kind], Catalog._read_fingerprints, kind)

    def _read_fingerprints(self, kind: str) -> Mapping[str, str]:
        query = "SELECT name, data FROM events WHERE kind = $1 AND action IN ('create', 'update')"
        with self._lock():
            events = self._db.execute(query, (kind,)).fetchall()
        return {orjson.loads(data).get("fingerprint", ""): name for name, data in events}

    def _put(self, put: Put, actor: str, audit_data: dict[str, str]) -> StoredResource:
        resource, now = put.resource, self._clock.now()
        existing_resource = self.find(resource.kind, resource.name)
        self._check_version(resource.kind, resource.name, existing_resource, put.expect)
        stored_resource = _next_version(existing_resource, resource, now)
        values = (resource.kind, resource.name, stored_resource.generation, stored_resource.version)
        timestamps = (stored_resource.created_at, stored_resource.updated_at)
        blobs = (
            orjson.dumps(serialize_resource(resource)),
            orjson.dumps(serialize_status(stored_resource.status)),
        )
        self._db.execute(_UPSERT_SQL, (*values, *timestamps, *blobs))
        data: dict[str, Any] = {
            **_summarize_resource(resource),
            CONTENT_DIGEST_KEY: resource_digest(blobs[0]),
            **audit_data,
        }
        if (
            existing_resource is not None
            and existing_resource.generation != stored_resource.generation
        ):
            data[_PREVIOUS_KEY] = serialize_resource(existing_resource.resource)
        elif existing_resource is not None and not is_same_except_origin(
            existing_resource.resource, resource
        ):
            data[_PREVIOUS_METADATA_KEY] = serialize_resource(existing_resource.resource)
        action = "create" if existing_resource is None else "update"
        self._record_event(
            resource.kind, resource.name, stored_resource.generation, action, actor, data
        )
        return stored_resource

    def _delete(self, delete: Delete, actor: str, audit_data: dict[str, str]) -> None:
        stored_resource = self.get(delete.kind, delete.name)
        self._check_version(delete.kind, delete.name, stored_resource, delete.expect)
        query = "DELETE FROM resources WHERE kind = $1 AND name = $2"
        self._db.execute(query, (delete.kind, delete.name))
        self._row_cache.pop((delete.kind, delete.name), None)
        data = {
            **_summarize_resource(stored_resource.resource),
            **audit_data,
            _PREVIOUS_KEY: serialize_resource(stored_resource.resource),
        }
        self._record_event(
            delete.kind, delete.name, stored_resource.generation, "delete", actor, data
        )

    def _check_version(
        self, kind: str, name: str, stored_resource: StoredResource | None, expected_version: int
    ) -> None:
        version = stored_resource.version if stored_resource else 0
        if version != expected_version:
            raise Conflict(
                f"{kind}/{name} has been modified: "
                f"expected version {expected_version}, got {version}",
                "Run the command again and review the changes.",
            )

    def _record_event(
        self,
        kind: str,
        name: str,
        generation: int,
        action: str,
        actor: str,
        data: Mapping[str, Any],
    ) -> None:
        append(
            self._db,
            kind,
            name,
            at=self._clock.now(),
            action=action,
            actor=actor,
            generation=generation,
            data=data,
        )

    def _select(self, clauses: str, *values: str | int) -> tuple[StoredResource, ...]:
        """Queries resources, appending ``clauses`` (WHERE, ORDER BY, etc.) to the SELECT."""
        with self._lock():
            query = f"SELECT {_COLUMNS} FROM resources {clauses}"
            return tuple(map(self._decode_cached, self._db.execute(query, values).fetchall()))

    def _decode_cached(self, row: Any) -> StoredResource:
        """Decodes a database row, reusing the cached result if the row is unchanged.

        The control loop reads thousands of rows every few seconds, and few of them change.
        """
        address = row[0], row[1]
        cache_entry = self._row_cache.get(address)
        if cache_entry is None or cache_entry[0] != row:
            cache_entry = self._row_cache[address] = row, _decode_row(row)
        return cache_entry[1]

    @contextmanager
    def _lock(self) -> Iterator[None]:
        with self._mutex:
            try:
                yield
            except sqlite3.Error as error:
                raise Unavailable(f"the catalog cannot be read: {error}") from error


def copy_catalog(source: Database, target: Database, clock: Clock) -> None:
    """Atomically copies a catalog into an empty database.

    Raises Conflict if the target already contains different resources.
    """

    def copy_tables(db: SqlConnection) -> None:
        copy_store(source_db, db, "events", ["resources"])
        upgrade(db, clock.now())

    lock_holder = "a catalog copy operation"
    with Catalog(source, clock, who=lock_holder), closing(source.reader(SCHEMA)) as source_db:
        target.open_writer(SCHEMA, lock_holder, copy_tables).close()


def _list_resources(catalog: Catalog, *kinds: str) -> tuple[Resource, ...]:
    if len(kinds) == 1:
        return tuple(stored.resource for stored in catalog.list(*kinds))
    # By kind, so that all selections share the resources, and a change reads only its own kind.
    return tuple(resource for kind in kinds for resource in catalog.resources(kind))


def _next_version(previous: StoredResource | None, resource: Resource, now: int) -> StoredResource:
    if previous is None:
        return StoredResource(resource, generation=1, version=1, created_at=now, updated_at=now)
    is_equivalent = previous.resource.is_equivalent_to(resource)
    return replace(
        previous,
        resource=resource,
        generation=previous.generation + (0 if is_equivalent else 1),
        version=previous.version + 1,
        updated_at=now,
    )


def _summarize_resource(resource: Resource) -> dict[str, Any]:
    return {"fingerprint": resource.fingerprint, "project": resource.project}


def _decode_row(row: Any) -> StoredResource:
    try:
        if (resource := _resources_by_blob.get(blob := bytes(row[6]))) is None:
            resource = _resources_by_blob[blob] = deserialize_resource(orjson.loads(blob))
        status = deserialize_status(orjson.loads(row[7]))
    except (ValueError, KeyError, TypeError) as error:
        raise DamagedData(f"the catalog row for {row[0]}/{row[1]} cannot be read") from error
    return StoredResource(resource, row[2], row[3], row[4], row[5], status)


def _decode_event(row: Any) -> CatalogEvent:
    position, timestamp, kind, name, action, actor, generation, data = row
    fields = orjson.loads(data)
    previous_data = fields.pop(_PREVIOUS_KEY, None) or fields.pop(_PREVIOUS_METADATA_KEY, None)
    fields.pop(CONTENT_DIGEST_KEY, None)
    previous_resource = None if previous_data is None else deserialize_resource(previous_data)
    return CatalogEvent(
        position, timestamp, kind, name, action, actor, generation, fields, previous_resource
    )
