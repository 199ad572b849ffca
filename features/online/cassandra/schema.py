"""The Cassandra schema of the online store."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from cassandra import CoordinationFailure, DriverException, InvalidRequest

from tondo.features.errors import BadInput, Conflict, Unavailable

_TIMEOUT_S = 60.0

CREATE_TABLE_STATEMENTS = (
    # Each entity is one partition. A part is a whole tail or a head.
    """CREATE TABLE IF NOT EXISTS {keyspace}.cells (
        entity blob, feature_view text, version bigint, part text, cell blob,
        PRIMARY KEY (entity, feature_view, version, part))""",
    # The versions of a view with their parts, changed by compare-and-set on the number.
    """CREATE TABLE IF NOT EXISTS {keyspace}.ledgers (
        feature_view text PRIMARY KEY, number bigint, ledger blob)""",
    # The position of each head.
    """CREATE TABLE IF NOT EXISTS {keyspace}.positions (
        part text PRIMARY KEY, position blob)""",
    # The entities of a part, written before its cells, so that a removal finds all cells.
    """CREATE TABLE IF NOT EXISTS {keyspace}.manifests (
        part text, bucket int, chunk uuid, entities list<blob>,
        PRIMARY KEY ((part, bucket), chunk))""",
)
_REPLICATION_STRATEGY = "NetworkTopologyStrategy"
_TABLE_NAMES = ("cells", "ledgers", "positions", "manifests")
SCHEMA_MISMATCH_HINT = (
    "A newly started node needs a moment to receive the schema. If the error persists, run "
    "`nodetool describecluster` to check that all nodes have the same schema."
)
_INCOMPATIBLE_SCHEMA = 3  # a RequestFailureReason of Cassandra


def validate_keyspace(name: str) -> str:
    """Returns a keyspace name if it is safe to interpolate into CQL; otherwise raises BadInput."""
    if not re.fullmatch(r"[a-z][a-z0-9_]{0,47}", name):
        raise BadInput(
            f"{name!r} is not a valid keyspace name",
            "Use lowercase letters, digits and underscores.",
        )
    return name


def create_schema(
    session: Any, keyspace: str, data_centers: Sequence[str], replication_factor: int
) -> None:
    """Creates the keyspace and its tables if they are missing.

    A data center with fewer than ``replication_factor`` nodes gets a replica on each.
    Raises BadInput if one of the data centers has no replica of an existing keyspace.
    """
    metadata = session.cluster.metadata.keyspaces.get(keyspace)
    if metadata is None:
        _wait_for_schema_agreement(session.cluster)
        metadata = session.cluster.metadata.keyspaces.get(keyspace)
    if metadata is None:
        replica_counts = _replica_counts(session.cluster, data_centers, replication_factor)
        session.execute(
            f"CREATE KEYSPACE IF NOT EXISTS {keyspace} WITH replication = "
            f"{_replication_cql(replica_counts)}",
            timeout=_TIMEOUT_S,
        )
    elif len(data_centers) > 1:
        _check_replication(
            keyspace, metadata.replication_strategy, data_centers, replication_factor
        )
    if metadata is None or not metadata.tables.keys() >= set(_TABLE_NAMES):
        for table in CREATE_TABLE_STATEMENTS:
            session.execute(table.format(keyspace=keyspace), timeout=_TIMEOUT_S)


def require_replicas(
    cluster: Any, keyspace: str, data_centers: Sequence[str], replication_factor: int
) -> None:
    """Raises Conflict if a keyspace has a single copy, though there are nodes for more."""
    if (metadata := cluster.metadata.keyspaces.get(keyspace)) is None:
        return
    strategy = metadata.replication_strategy
    factors = dict(getattr(strategy, "dc_replication_factors", {}))
    copies = sum(factors.values()) or getattr(strategy, "replication_factor", 0)
    replica_counts = _replica_counts(cluster, data_centers, replication_factor)
    if copies == 1 < max(replica_counts.values()):
        raise Conflict(
            f"keyspace {keyspace} has a single copy, so the loss of one node would lose writes",
            f"Run `ALTER KEYSPACE {keyspace} WITH replication = {_replication_cql(replica_counts)}`"
            " and `nodetool repair --full`, or set online.cassandra_replication to 1.",
        )


def _replica_counts(cluster: Any, data_centers: Sequence[str], limit: int) -> dict[str, int]:
    nodes = Counter(host.datacenter for host in cluster.metadata.all_hosts())  # also if down
    return {name: min(limit, nodes[name] or limit) for name in data_centers}


def _wait_for_schema_agreement(cluster: Any) -> None:
    """Waits until all nodes agree on the schema. Raises Unavailable on timeout.

    The driver reports no keyspaces while nodes disagree, so without waiting, the tables could be
    created again on a newly started node.
    """
    try:
        cluster.refresh_schema_metadata()
    except DriverException:
        raise Unavailable(
            "the Cassandra nodes disagree on the schema", SCHEMA_MISMATCH_HINT
        ) from None


def _replication_cql(replica_counts: Mapping[str, int]) -> str:
    counts_by_escaped_name = {
        name.replace("'", "''"): count for name, count in replica_counts.items()
    }
    factors = "".join(f", '{name}': {count:d}" for name, count in counts_by_escaped_name.items())
    return f"{{'class': '{_REPLICATION_STRATEGY}'{factors}}}"


def _check_replication(
    keyspace: str, strategy: Any, data_centers: Sequence[str], replication_factor: int
) -> None:
    """Raises BadInput if the keyspace is not replicated to every configured data center."""
    factors = dict(getattr(strategy, "dc_replication_factors", {}))
    missing_data_centers = [name for name in data_centers if not factors.get(name)]
    if missing_data_centers:
        replica_counts = {**factors, **dict.fromkeys(missing_data_centers, replication_factor)}
        raise BadInput(
            f"keyspace {keyspace} has no replicas in {', '.join(missing_data_centers)}",
            f"Run `ALTER KEYSPACE {keyspace} WITH replication = "
            f"{_replication_cql(replica_counts)}`, then "
            "`nodetool rebuild` there, and materialize every view with --full.",
        )


def is_missing_table_error(error: Exception) -> bool:
    """Checks whether an error was caused by a node that has not received the schema yet.

    A node that was down when the tables were created syncs the schema a few seconds after startup.
    Until then it rejects all statements on those tables, including forwarded ones.
    """
    if isinstance(error, CoordinationFailure):  # from the replicas
        return _INCOMPATIBLE_SCHEMA in (error.error_code_map or {}).values()
    # From the coordinator. All statements are valid where their table exists.
    return isinstance(error, InvalidRequest) and "does not exist" in str(error)
