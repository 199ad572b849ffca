"""A Cassandra session with retries, data center failover and error translation."""

from __future__ import annotations

import contextlib
import math
import ssl
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from concurrent.futures import wait
from dataclasses import dataclass
from typing import Any

from cassandra import ConsistencyLevel, DriverException, policies
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, NoHostAvailable
from cassandra.concurrent import execute_concurrent_with_args
from cassandra.connection import ConnectionBusy, ConnectionException
from cassandra.io.libevreactor import LibevConnection
from cassandra.protocol import ErrorMessage
from cassandra.query import tuple_factory

from tondo.features.errors import BadInput, Unavailable
from tondo.features.online.cassandra import schema
from tondo.features.online.cassandra.tls import NAME_MISMATCH, verifying_connection_class
from tondo.features.online.fence import RECORD_KEY, Fence, PatientReader, PrimaryRecord, Records
from tondo.features.system.clock import SystemClock
from tondo.features.system.files import read_password

ALL_DATA_CENTERS = "every data centre"
"""The target for writes that a quorum in every data center must acknowledge."""

COOLDOWN_S = 5.0
"""How long an unresponsive data center is deprioritized, in seconds."""
CONCURRENCY = 64
"""The maximum number of concurrent statements per call."""
_MAX_DIRECT_STATEMENTS = 16
_PROTOCOL_VERSION = 5  # Cassandra 4.0 and later
_WRITE_ATTEMPTS = 3
_RECONNECT_DELAY_S = 1.0
_RETRY_DELAY_S = 0.05
_CHECK_NODES_HINT = (
    "Check that the Cassandra nodes are reachable and in the configured data center."
)
_SPECULATION_DELAY_FRACTION = 0.25  # fraction of the deadline before a second coordinator is tried
_DRIVER_ERRORS = (
    DriverException,
    ErrorMessage,
    NoHostAvailable,
    ConnectionException,
    ConnectionBusy,
)
Row = tuple[Any, ...]


class DataCenters:
    """Tracks the health and failover order of the local and remote data centers."""

    def __init__(self, home: str, remote_names: Sequence[str], writes_fail_over: bool) -> None:
        self.home = home
        self.all = tuple(dict.fromkeys((home, *filter(None, remote_names))))
        self._writes_fail_over = writes_fail_over
        self._failed_at: dict[str, float] = {}

    def read_order(self) -> tuple[str, ...]:
        """Returns the data centers in read failover order, with recently failed ones last."""
        return tuple(sorted(self.all, key=self.failed_recently)) if self._failed_at else self.all

    def write_order(self) -> tuple[str, ...]:
        """Returns the data centers that may acknowledge a write, in failover order."""
        return self.read_order() if self._writes_fail_over else (self.home,)

    def all_responding(self) -> bool:
        """Whether a write to all data centers at once is likely to succeed."""
        return len(self.all) > 1 and not any(
            map(self.failed_recently, (*self.all, ALL_DATA_CENTERS))
        )

    def record_response(self, name: str, has_responded: bool) -> None:
        """Records whether a data center responded."""
        if not has_responded:
            self._failed_at[name] = time.monotonic()
        elif name in self._failed_at:
            self._failed_at.pop(name, None)

    def failed_recently(self, name: str) -> bool:
        """Whether a data center failed to respond within the cooldown period."""
        return time.monotonic() - self._failed_at.get(name, -COOLDOWN_S) < COOLDOWN_S


@dataclass(frozen=True, slots=True)
class CassandraOptions:
    """Connection settings for Cassandra.

    ``data_centre`` is the local data center, which serves queries and provides the quorum.
    ``replication`` is the highest replication factor per data center, if the keyspace has to be
    created. ``deadline_s`` is the timeout per statement, in seconds. ``other_data_centres`` also
    hold replicas. Reads fail over to them, and so do writes if ``writes_fail_over`` is set.
    With ``fencing``, only the primary data center may write; see ``fence``.
    """

    contact_points: tuple[str, ...]
    data_centre: str
    keyspace: str = "tondo"
    port: int = 9042
    replication: int = 3
    deadline_s: float = 2.0
    user: str = ""
    password_file: str = ""
    ca_file: str = ""
    other_data_centres: tuple[str, ...] = ()
    writes_fail_over: bool = False
    fencing: bool = False


@dataclass(frozen=True, slots=True)
class Statement:
    """A CQL statement with a ``{keyspace}`` placeholder.

    ``serial`` selects LOCAL_SERIAL consistency, to read the result of lightweight transactions.
    Only ``idempotent`` statements are executed speculatively.
    """

    cql: str
    serial: bool = False
    idempotent: bool = True


# The record shares the table of positions, so that fencing needs no change to the schema.
_READ_PRIMARY = Statement("SELECT position FROM {keyspace}.positions WHERE part = ?")
_WRITE_PRIMARY = Statement(
    "INSERT INTO {keyspace}.positions (part, position) VALUES (?, ?) USING TIMESTAMP ?"
)


class Database:
    """A lazily connected Cassandra session that creates its schema if necessary.

    It is thread-safe but cannot be shared between processes. Statements are prepared and run at
    LOCAL_QUORUM. The deadline is split evenly among the data centers. All driver errors are raised
    as Unavailable.
    """

    def __init__(self, options: CassandraOptions) -> None:
        if Cluster.connection_class is not LibevConnection:
            raise Unavailable(
                "the Cassandra driver is running without its libev event loop",
                "Install the driver from its wheel; do not import gevent or eventlet.",
            )
        self.data_centres = DataCenters(
            options.data_centre, options.other_data_centres, options.writes_fail_over
        )
        self.options = options
        self._timeout_s = options.deadline_s / len(self.data_centres.all)
        self._keyspace = schema.validate_keyspace(options.keyspace)
        self._auth = None
        if options.user:
            password = read_password(options.password_file, "Cassandra")
            self._auth = PlainTextAuthProvider(options.user, password)
        self._tls = _build_tls_context(options)
        self._session: Any = None
        self._has_replicas = False
        self._prepared_statements: dict[Statement, Any] = {}
        self._lock = threading.Lock()
        self._failed_at = -math.inf  # the time of the last failure, by the monotonic clock
        centers = self.data_centres
        read_records = PatientReader(self.primary_records, centers.all)
        self._fence = Fence(read_records, centers.home, centers.all, SystemClock())

    def require_primary(self) -> None:
        """Raises Conflict or Unavailable if fencing keeps this data center from writing."""
        if self.options.fencing:
            self._fence.check()

    def primary_records(self, skipped: Collection[str] = ()) -> Records:
        """Returns the record of the primary from each data center that responds."""
        records = {}
        for name in self.data_centres.all:
            if name not in skipped:
                with contextlib.suppress(Unavailable):
                    (rows,) = self._run(name, _READ_PRIMARY, [(RECORD_KEY,)])
                    records[name] = PrimaryRecord.decode(rows[0][0]) if rows else None
        return records

    def write_primary_record(self, record: PrimaryRecord, first: str = "") -> None:
        """Writes a record in the local data center, after ``first``. The highest term wins."""
        values = RECORD_KEY, record.encode(), record.term
        for name in filter(None, (first, self.data_centres.home)):
            self._run(name, _WRITE_PRIMARY, [values])
        if len(self.data_centres.all) > 1:
            with contextlib.suppress(Unavailable):
                self._run(ALL_DATA_CENTERS, _WRITE_PRIMARY, [values])

    def rows(self, statement: Statement, values: Row) -> list[Row]:
        """Runs a statement in the first data center that responds, and returns its rows."""
        return self.execute_many(statement, [values])[0]

    def execute_many(self, statement: Statement, values: Sequence[Row]) -> list[list[Row]]:
        """Runs a statement once per parameter tuple and returns its rows. Raises Unavailable."""
        return first_success(
            self.data_centres.read_order(), lambda n: self.at(n, statement, values)
        )

    def at(self, name: str, statement: Statement, values: Sequence[Row]) -> list[list[Row]]:
        """Runs a statement once per parameter tuple in the data center ``name``.

        Pass ``ALL_DATA_CENTERS`` to write to all data centers.
        """
        if not statement.cql.startswith("SELECT"):
            self.require_primary()
            self._require_replicas()
        return self._run(name, statement, values)

    def _require_replicas(self) -> None:
        if not self._has_replicas:
            with translate_errors():
                cluster, names = self.session.cluster, self.data_centres.all
            schema.require_replicas(cluster, self._keyspace, names, self.options.replication)
            self._has_replicas = True

    def _run(self, name: str, statement: Statement, values: Sequence[Row]) -> list[list[Row]]:
        try:
            with translate_errors():
                rows = self._execute_with_retry(name, statement, values)
        except Unavailable:
            self.data_centres.record_response(name, has_responded=False)
            raise
        self.data_centres.record_response(name, has_responded=True)
        return rows

    def each(
        self, names: Sequence[str], statement: Statement, values: Sequence[Row]
    ) -> dict[str, list[list[Row]]]:
        """Runs a statement in each named data center and returns the successful results.

        Raises Unavailable if every data center fails.
        """
        rows: dict[str, list[list[Row]]] = {}
        for name in names:
            if rows and self.data_centres.failed_recently(name):
                continue
            try:
                rows[name] = self.at(name, statement, values)
            except Unavailable:
                if not rows and name == names[-1]:
                    raise
        return rows

    def _execute_with_retry(
        self, data_center: str, statement: Statement, values: Sequence[Row]
    ) -> list[list[Row]]:
        """Runs a statement, retrying until the deadline while a new node is missing the tables.

        A lightweight transaction may be retried after it was applied. Its condition then fails, and
        the caller rereads the committed state.
        """
        deadline = time.monotonic() + self._timeout_s
        while True:
            try:
                return self._execute(data_center, self._prepare(statement), values)
            except (DriverException, ErrorMessage) as error:
                if time.monotonic() >= deadline or not schema.is_missing_table_error(error):
                    raise
            threading.Event().wait(_RETRY_DELAY_S)

    def _execute(
        self, profile: str, prepared_statement: Any, values: Sequence[Row]
    ) -> list[list[Row]]:
        session = self.session
        if len(values) <= _MAX_DIRECT_STATEMENTS:
            # For so few statements, the driver's concurrency helper is not worth its overhead.
            futures = [
                session.execute_async(prepared_statement, parameters, execution_profile=profile)
                for parameters in values
            ]
            return [list(future.result()) for future in futures]
        results = execute_concurrent_with_args(
            session, prepared_statement, values, concurrency=CONCURRENCY, execution_profile=profile
        )
        return [list(result.result_or_exc) for result in results]

    def write(self, statement: Statement, values: Sequence[Row]) -> frozenset[str]:
        """Writes rows and returns the data centers in which a quorum acknowledged all of them.

        The other data centers receive the rows later. Writes are idempotent, so all are retried if
        any fails.
        """
        if self.can_write_everywhere():
            with contextlib.suppress(Unavailable):
                self.write_everywhere(statement, values)
                return frozenset(self.data_centres.all)

        def write_to_data_center(name: str) -> frozenset[str]:
            self.at(name, statement, values)
            return frozenset({name})

        return first_success(
            self.data_centres.write_order() * _WRITE_ATTEMPTS, write_to_data_center
        )

    def can_write_everywhere(self) -> bool:
        """Whether there are several data centers and none is known to be down."""
        if not self.data_centres.all_responding():
            return False
        hosts = self._session.cluster.metadata.all_hosts() if self._session else ()
        down_data_centers = {host.datacenter for host in hosts if host.is_up is False}
        return down_data_centers <= {host.datacenter for host in hosts if host.is_up}

    def write_everywhere(self, statement: Statement, values: Sequence[Row]) -> None:
        """Writes rows to every data center. Raises Unavailable if any data center fails."""
        names = (ALL_DATA_CENTERS if self.data_centres.all[1:] else self.data_centres.home,)
        first_success(names * _WRITE_ATTEMPTS, lambda name: self.at(name, statement, values))

    @property
    def session(self) -> Any:
        """The driver session, connected on first use. Driver errors are not translated."""
        if self._session is None:
            started_at = time.monotonic()
            with self._lock:
                if self._session is None:
                    self._session = self._connect(started_at)
        return self._session

    def grace_s(self) -> int:
        """Returns the longest tombstone retention (``gc_grace_seconds``) of any table."""
        with translate_errors():
            keyspace = self.session.cluster.metadata.keyspaces[self._keyspace]
            return int(max(table.options["gc_grace_seconds"] for table in keyspace.tables.values()))

    def close(self) -> None:
        """Closes the session and stops its threads."""
        if self._session is not None:
            self._session.cluster.shutdown()

    def _prepare(self, statement: Statement) -> Any:
        prepared_statement = self._prepared_statements.get(statement)
        if prepared_statement is None:
            prepared_statement = self.session.prepare(statement.cql.format(keyspace=self._keyspace))
            prepared_statement.is_idempotent = statement.idempotent
            if statement.serial:
                prepared_statement.consistency_level = ConsistencyLevel.LOCAL_SERIAL
            self._prepared_statements[statement] = prepared_statement
        return prepared_statement

    def _build_profiles(self) -> dict[Any, Any]:
        """Builds an execution profile per data center. Internal queries may use any node."""
        names = self.data_centres.all
        profiles = {
            n: _execution_profile(n, ConsistencyLevel.LOCAL_QUORUM, self._timeout_s) for n in names
        }
        profiles[ALL_DATA_CENTERS] = _execution_profile(
            names[0], ConsistencyLevel.EACH_QUORUM, self._timeout_s
        )
        any_node_profile = ExecutionProfile(load_balancing_policy=policies.RoundRobinPolicy())
        return {
            EXEC_PROFILE_DEFAULT: any_node_profile if names[1:] else profiles[names[0]],
            **profiles,
        }

    def _connect(self, started_at: float) -> Any:
        """Opens a session. Fails fast if another attempt has failed since ``started_at``."""
        if self._failed_at > started_at:
            raise Unavailable("Cassandra cannot be reached", _CHECK_NODES_HINT)
        options = self.options
        cluster = Cluster(
            list(options.contact_points),
            port=options.port,
            execution_profiles=self._build_profiles(),
            auth_provider=self._auth,
            ssl_context=self._tls,
            connect_timeout=options.deadline_s,
            # The driver's default policy waits longer each time, up to ten minutes.
            reconnection_policy=policies.ConstantReconnectionPolicy(
                _RECONNECT_DELAY_S, max_attempts=None
            ),
            control_connection_timeout=options.deadline_s,
            prepare_on_all_hosts=False,  # each unresponsive host would cost a timeout
        )
        # Unlike the argument, the attribute lets the driver fall back, as ScyllaDB needs.
        cluster.protocol_version = _PROTOCOL_VERSION
        if self._tls:
            cluster.connection_class = verifying_connection_class(options.contact_points)
        try:
            session = cluster.connect()
            if self.data_centres.all[1:]:
                # The driver waits for the first node only; others would seem to be down.
                wait(session._initial_connect_futures, self._timeout_s)
            # The timeout for preparing statements. The public setter does not accept profiles.
            session._default_timeout = options.deadline_s
            schema.create_schema(
                session, self._keyspace, self.data_centres.all, options.replication
            )
        except BaseException:
            self._failed_at = time.monotonic()
            cluster.shutdown()
            raise
        return session


def first_success[T](names: Sequence[str], run_query: Callable[[str], T]) -> T:
    """Tries each data center until one succeeds. Raises the last Unavailable if all fail."""
    for name in names[:-1]:
        with contextlib.suppress(Unavailable):
            return run_query(name)
    return run_query(names[-1])


def _execution_profile(data_center: str, consistency: int, deadline_s: float) -> Any:
    return ExecutionProfile(
        load_balancing_policy=policies.TokenAwarePolicy(
            policies.DCAwareRoundRobinPolicy(local_dc=data_center)
        ),
        consistency_level=consistency,
        serial_consistency_level=ConsistencyLevel.LOCAL_SERIAL,
        request_timeout=deadline_s,
        row_factory=tuple_factory,
        speculative_execution_policy=policies.ConstantSpeculativeExecutionPolicy(
            deadline_s * _SPECULATION_DELAY_FRACTION, 1
        ),
    )


def _build_tls_context(options: CassandraOptions) -> ssl.SSLContext | None:
    if not options.ca_file:
        return None
    try:
        return ssl.create_default_context(cafile=options.ca_file)
    except OSError as error:
        raise BadInput(
            f"cannot read the Cassandra CA certificate: {error}",
            "Use a file in PEM format.",
        ) from None


@contextlib.contextmanager
def translate_errors() -> Iterator[None]:
    """Translates the driver's errors into Unavailable."""
    try:
        yield
    except _DRIVER_ERRORS as error:
        message = f"Cassandra request failed: {type(error).__name__}: {error}"
        raise Unavailable(message, _error_hint(error)) from error


def _error_hint(error: Exception) -> str:
    if NAME_MISMATCH in str(error):
        return "Set online.cassandra_contact_points to the names in the nodes' certificates."
    if "CERTIFICATE_VERIFY_FAILED" in str(error):
        return "Check that the nodes' certificates are valid and from online.cassandra_ca_file."
    if isinstance(error, NoHostAvailable):
        return _CHECK_NODES_HINT
    if schema.is_missing_table_error(error):
        return schema.SCHEMA_MISMATCH_HINT
    return "Run `nodetool status` to check that enough replicas in the data center are up."
