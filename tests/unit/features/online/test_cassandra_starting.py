"""Cassandra's node that has just started and lacks the tables, played by a session of the tests."""

from __future__ import annotations

import time
from collections import deque
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

import pytest
from cassandra import ConsistencyLevel, DriverException, InvalidRequest, ReadFailure, WriteFailure

from tondo.features.errors import Unavailable
from tondo.features.online.cassandra import CassandraOptions, Database
from tondo.features.online.cassandra.connection import Statement
from tondo.features.online.cassandra.ledger import VersionPart, ViewLedger
from tondo.features.online.cassandra.ledgers import Ledgers
from tondo.features.online.cassandra.schema import create_schema
from tondo.features.system.clock import SystemClock

DEADLINE_S = 0.5
NEEDED = {"consistency": ConsistencyLevel.LOCAL_SERIAL, "required_responses": 2}
LACKS_TABLES, TOO_MANY_TOMBSTONES = 3, 1
READ = Statement("SELECT cell FROM {keyspace}.cells")


def refused(kind: type[ReadFailure | WriteFailure], *reasons: int) -> Exception:
    """A failure as the driver raises it, with the reason of each node."""
    by_node = {f"10.0.0.{place}": reason for place, reason in enumerate(reasons)}
    return kind("Replica(s) failed", **NEEDED, failures=len(reasons), error_code_map=by_node)


UNKNOWN_HERE = InvalidRequest('code=2200 [Invalid query] message="keyspace tondo does not exist"')


@dataclass
class Session:
    """Fails as it is told to, then answers; keeps one ledger by compare-and-set."""

    errors: deque[Exception] = field(default_factory=deque)
    error_after_change: Exception | None = None
    number: int = 0
    ledger: bytes = b""
    asked: int = 0
    cluster = SimpleNamespace(metadata=SimpleNamespace(keyspaces={}))

    def prepare(self, cql: str) -> Any:
        """A statement that has its text."""
        return SimpleNamespace(cql=cql)

    def execute_async(self, ready: Any, values: tuple[Any, ...], execution_profile: str) -> Any:
        """An answer that is there when somebody waits for it."""
        return SimpleNamespace(result=lambda: self._answer(ready.cql, values))

    def _answer(self, cql: str, values: tuple[Any, ...]) -> list[tuple[Any, ...]]:
        self.asked += 1
        if self.errors:
            raise self.errors.popleft()
        if cql.startswith("SELECT"):
            return [(self.number, self.ledger)] if self.number else []
        number, ledger = (values[1], values[2]) if "INSERT" in cql else values[:2]
        if number != self.number + 1:
            return [(False,)]
        self.number, self.ledger = number, ledger
        if self.error_after_change is not None:
            error, self.error_after_change = self.error_after_change, None
            raise error
        return [(True,)]


def database(session: Session) -> Database:
    """A database whose driver is the session of the test."""
    made = Database(CassandraOptions(("10.0.0.1",), "here", deadline_s=DEADLINE_S))
    made._session = session
    return made


def test_statement_rejected_by_a_starting_node_is_retried() -> None:
    """Whether a node with copies refuses it, or the one that was asked, beside others that fail."""
    errors = [
        refused(ReadFailure, LACKS_TABLES),
        refused(WriteFailure, 0, LACKS_TABLES),
        UNKNOWN_HERE,
    ]
    session = Session(deque(errors), number=5, ledger=b"cell")
    assert database(session).rows(READ, ()) == [(5, b"cell")]
    assert session.asked == 4


def test_a_node_that_never_gets_the_tables_is_an_error_that_says_so() -> None:
    """It ends with the deadline, and names the command that shows which node it is."""
    session = Session(deque([refused(ReadFailure, LACKS_TABLES)] * 1_000))
    began = time.monotonic()
    with pytest.raises(Unavailable, match="request failed") as caught:
        database(session).rows(READ, ())
    assert DEADLINE_S <= time.monotonic() - began < 10 * DEADLINE_S
    assert "nodetool describecluster" in caught.value.hint
    assert session.asked > 1


@pytest.mark.parametrize("agreed", [True, False])
def test_tables_are_created_only_while_all_nodes_agree(agreed: bool) -> None:
    """The driver knows none while they differ; a node that lacks them would create others."""
    keyspaces: dict[str, Any] = {}
    created: list[str] = []

    def refresh() -> None:
        if not agreed:
            raise DriverException("Schema metadata was not refreshed. See log for details.")
        tables = dict.fromkeys(("cells", "ledgers", "positions", "manifests"))
        keyspaces["tondo"] = SimpleNamespace(tables=tables)

    cluster = SimpleNamespace(
        metadata=SimpleNamespace(keyspaces=keyspaces), refresh_schema_metadata=refresh
    )
    session = SimpleNamespace(cluster=cluster, execute=lambda cql, timeout: created.append(cql))
    if agreed:
        create_schema(session, "tondo", ["here"], 3)
    else:
        with pytest.raises(Unavailable, match="disagree on the schema"):
            create_schema(session, "tondo", ["here"], 3)
    assert created == []


@pytest.mark.parametrize(
    "error",
    [refused(ReadFailure, TOO_MANY_TOMBSTONES), InvalidRequest("Mutation of 20MB is too large")],
)
def test_permanent_errors_are_not_retried(error: Exception) -> None:
    """Other failures are told at once."""
    session = Session(deque([error]))
    with pytest.raises(Unavailable, match="request failed"):
        database(session).rows(READ, ())
    assert session.asked == 1


def test_a_transaction_that_was_applied_and_refused_counts_once() -> None:
    """Some nodes took it and others did not know the table: the change is there, one time."""
    session = Session(error_after_change=refused(WriteFailure, LACKS_TABLES))
    ledgers = Ledgers(database(session), SystemClock(), life_us=0)
    tail = VersionPart(1, "tail", 7)

    def change(ledger: ViewLedger) -> ViewLedger:
        return ledger.with_new_tail(tail)

    ledgers.change("view", change)
    assert session.number == 1
    assert ledgers.now("view").building == (tail,)
    session.error_after_change = refused(WriteFailure, LACKS_TABLES)
    ledgers.change("view", lambda ledger: ledger.with_new_tail(VersionPart(2, "next", 8)))
    assert session.number == 2
    assert [part.number for part in ledgers.now("view").building] == [1, 2]
