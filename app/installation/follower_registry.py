"""Records a platform's followers, and the erasures that each has yet to confirm."""

from __future__ import annotations

import secrets
import sqlite3
from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import asdict, dataclass, field
from typing import Any, Literal

import orjson

from tondo.app.access.keys import exclusive_file_lock
from tondo.app.errors import Conflict
from tondo.app.installation.home import Home
from tondo.app.installation.small_database import transaction

_SCHEMA = """
PRAGMA secure_delete = ON;
CREATE TABLE IF NOT EXISTS followers (id TEXT PRIMARY KEY, name TEXT UNIQUE, record BLOB);
CREATE TABLE IF NOT EXISTS erasures (token TEXT PRIMARY KEY, proofs BLOB, rows BLOB, is_finished);
CREATE TABLE IF NOT EXISTS unconfirmed (follower TEXT, token TEXT, PRIMARY KEY (follower, token));
CREATE TABLE IF NOT EXISTS epoch (id INTEGER PRIMARY KEY, token TEXT);
"""


@dataclass(slots=True, kw_only=True)
class Follower:
    """What the platform knows about a follower. Times are UTC µs, and durations are µs.

    Attributes:
        id: A random string that identifies the follower's folder.
        actor: The API key that it uses.
        report: Its latest heartbeat.
        behind_since: Since when it has served other versions than the platform, if it does.
        feature_lag: How much older its features are than the platform's, if that is known.
        lease_ends_at: When it stops serving at the latest if it is cut off, if it obeys a lease.
        digests: The packages that it may download, along with their features.
        tables: The prediction logs that it may write to.
        abandoned_proofs: The erasures that it had not confirmed when it was removed.
    """

    id: str
    name: str
    actor: str
    seen_at: int = 0
    report: dict[str, Any] = field(default_factory=dict)
    behind_since: int | None = None
    failing_since: int | None = None
    feature_lag: int | None = None
    lease_ends_at: int | None = None
    digests: list[str] = field(default_factory=list)
    tables: list[str] = field(default_factory=list)
    is_removed: bool = False
    abandoned_proofs: list[str] = field(default_factory=list)

    def state(self, now: int) -> Literal["following", "failing", "silent"]:
        """Returns ``silent`` or ``failing`` once that has lasted longer than it may."""
        limit = self.report["alert_after"]
        if now - self.seen_at > limit:
            return "silent"
        return "failing" if now - (self.failing_since or now) > limit else "following"


class FollowerRegistry:
    """The followers in a home. Reading never creates the file."""

    def __init__(self, home: Home) -> None:
        self._path, self._lock_file = home.followers, home.run / "follower-logs.lock"

    def followers(self) -> list[Follower]:
        """Returns the followers that were not removed, by name."""
        rows = self._query("SELECT record FROM followers WHERE name IS NOT NULL ORDER BY name")
        return [Follower(**orjson.loads(record)) for (record,) in rows]

    def tensor_uses(self, now: int) -> Iterator[tuple[str, str]]:
        """Yields the models that have /v2 clients at followers, each with how they call it."""
        for follower in self.followers():
            if follower.state(now) != "silent":
                yield from follower.report.get("tensor_use", {}).items()

    def find(self, follower_id: str) -> Follower | None:
        """Returns a follower, even if it was removed."""
        rows = self._query("SELECT record FROM followers WHERE id = ?", follower_id)
        return Follower(**orjson.loads(rows[0][0])) if rows else None

    def save(self, follower: Follower) -> None:
        """Adds or updates a follower, unless it was removed. Raises Conflict if its name is taken.

        A removed follower frees its name, and is no longer waited for.
        """
        name = None if follower.is_removed else follower.name
        query = """INSERT INTO followers VALUES (?, ?, ?) ON CONFLICT (id) DO UPDATE
                   SET name = excluded.name, record = excluded.record WHERE name IS NOT NULL"""
        try:
            with self._transaction() as db:
                db.execute(query, (follower.id, name, orjson.dumps(asdict(follower))))
                if follower.is_removed:
                    db.execute("DELETE FROM unconfirmed WHERE follower = ?", (follower.id,))
                    _forget_confirmed_erasures(db)
        except sqlite3.IntegrityError:
            raise Conflict(
                f"another follower is named {name}",
                "Choose another --name. If that follower is gone, an operator can remove it.",
            ) from None

    def log_lock(self) -> AbstractContextManager[object]:
        """Keeps erasures from beginning, and followers from adding to the prediction log."""
        return exclusive_file_lock(self._lock_file)

    def record_erasure(
        self, proofs: Collection[str], describe_rows: Callable[[], Any], *, is_finished: bool
    ) -> list[str]:
        """Records that an erasure has begun or finished, and returns who has not confirmed it.

        ``describe_rows`` returns JSON data that identifies the entity's rows in the prediction log.
        """
        if not self._path.exists():
            return []
        with self.log_lock():
            followers, token = self.followers(), secrets.token_hex(8)
            rows = orjson.dumps(describe_rows()) if followers else b""
            with self._transaction() as db:
                _forget_earlier_attempts(db, proofs)
                if followers:
                    erasure = token, orjson.dumps(sorted(proofs)), rows, is_finished
                    db.execute("INSERT INTO erasures VALUES (?, ?, ?, ?)", erasure)
                if is_finished:
                    waiting = [(follower.id, token) for follower in followers]
                    db.executemany("INSERT INTO unconfirmed VALUES (?, ?)", waiting)
                    db.execute("INSERT OR REPLACE INTO epoch VALUES (0, ?)", (token,))
        return sorted(follower.name for follower in (*followers, *self.abandoning(proofs)))

    def abandoning(self, proofs: Collection[str]) -> list[Follower]:
        """Returns the followers that were removed before they confirmed one of these erasures."""
        records = self._query("SELECT record FROM followers WHERE name IS NULL")
        removed = (Follower(**orjson.loads(record)) for (record,) in records)
        return [each for each in removed if {*each.abandoned_proofs} & {*proofs}]

    def erasure_epoch(self) -> str:
        """Returns a string that changes whenever an erasure has finished."""
        return next((str(token) for (token,) in self._query("SELECT token FROM epoch")), "")

    def unconfirmed(self, follower_id: str) -> dict[str, list[str]]:
        """Returns the proof ids of each finished erasure that a follower has not confirmed."""
        query = "SELECT token, proofs FROM erasures NATURAL JOIN unconfirmed WHERE follower = ?"
        return {token: orjson.loads(proofs) for token, proofs in self._query(query, follower_id)}

    def erased_rows(self, follower_id: str) -> list[Any]:
        """Returns the descriptions of the rows that must not reach the lake from a follower."""
        query = """SELECT rows FROM erasures WHERE NOT is_finished
                   OR token IN (SELECT token FROM unconfirmed WHERE follower = ?)"""
        return [orjson.loads(rows) for (rows,) in self._query(query, follower_id)]

    def confirm(self, follower_id: str, token: str) -> None:
        """Records that a follower no longer has an erased entity's features or predictions."""
        query = "DELETE FROM unconfirmed WHERE follower = ? AND token = ?"
        with self._transaction() as db:
            db.execute(query, (follower_id, token))
            _forget_confirmed_erasures(db)

    def _query(self, query: str, *values: str) -> list[Any]:
        if not self._path.exists():
            return []
        with self._transaction() as db:
            return db.execute(query, values).fetchall()

    @contextmanager
    def _transaction(self) -> Iterator[sqlite3.Connection]:
        with transaction(self._path, _SCHEMA) as db:
            yield db


def _forget_earlier_attempts(db: sqlite3.Connection, proofs: Collection[str]) -> None:
    """An earlier batch may have had other proofs too, and stays until those are repeated."""
    for token, old_proofs in db.execute("SELECT token, proofs FROM erasures").fetchall():
        if others := sorted({*orjson.loads(old_proofs)} - {*proofs}):
            db.execute(
                "UPDATE erasures SET proofs = ? WHERE token = ?", (orjson.dumps(others), token)
            )
        else:
            db.execute("DELETE FROM erasures WHERE token = ?", (token,))
            db.execute("DELETE FROM unconfirmed WHERE token = ?", (token,))


def _forget_confirmed_erasures(db: sqlite3.Connection) -> None:
    db.execute(
        "DELETE FROM erasures WHERE is_finished AND token NOT IN (SELECT token FROM unconfirmed)"
    )
