"""Collects log lines from all nodes, and a request's logged predictions, for ``tondo logs``."""

from __future__ import annotations

import platform as machine
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from operator import itemgetter
from pathlib import Path
from typing import TYPE_CHECKING, TypedDict

import orjson

from tondo.app.installation.cluster import Cluster, connect
from tondo.app.installation.log_files import local_log_folder
from tondo.app.monitoring.diagnostics.results.status import LogEntry
from tondo.app.monitoring.slo import SloLedger
from tondo.app.times import format_time
from tondo.features.durations import SECOND

if TYPE_CHECKING:
    from tondo.app.access.roles import Identity
    from tondo.app.installation.home import Home
    from tondo.app.installation.stores.definitions import MetadataAndLake
    from tondo.app.installation.stores.offline import OfflineStores
    from tondo.app.monitoring.diagnostics.service.log_owners import LogAccess
    from tondo.features.system.clock import Clock

_STANDARD_FIELDS = ("time", "level", "logger", "message", "node")
_LOG_FILE_PATTERN = "worker-*.err*"
"""Glob pattern for Ray's per-worker stderr files."""
_TIMEOUT_S = 30.0


class LogLine(TypedDict):
    """The fields common to all log lines; ``time`` is in UTC seconds."""

    time: float
    level: str
    logger: str
    message: str


class NodeLogLine(LogLine):
    """A log line tagged with the name of the node that wrote it."""

    node: str


def logs(platform: MetadataAndLake, who: Identity, request: str, since: int) -> list[LogEntry]:
    """Returns the log entries visible to the caller since a timestamp (UTC µs), oldest first.

    If ``request`` is set, returns only the log lines and predictions with that request id.
    """
    # Imported lazily to keep the remote log-reading tasks lightweight.
    from tondo.app.monitoring.diagnostics.service.log_owners import LogAccess

    cluster = platform.cluster()
    lines, unreachable_nodes = (
        ([], []) if cluster is None else logged(cluster, request, since / SECOND)
    )
    # A request's predictions are shown regardless of their age.
    log_access = LogAccess(platform, who, 0 if request else since)
    lines = [
        line for line in lines if _has_request_id(line, request) and log_access.allows_line(line)
    ]
    warnings = [_missing_node_warning(node, platform.clock.now()) for node in unreachable_nodes]
    rows = [(line["time"], _to_entry(line)) for line in lines]
    if request:
        rows += _prediction_entries(platform, request, log_access)
    # A request received after startup cannot have log lines from an earlier run.
    if cluster is not None and not (
        request and any(timestamp >= cluster.started_at for timestamp, _ in rows)
    ):
        warnings += earlier_run_warnings(platform.home, platform.clock, cluster.started_at, since)
    rows += [(warning["time"], _to_entry(warning)) for warning in warnings]
    return [row for _, row in sorted(rows, key=itemgetter(0))]


def _has_request_id(line: NodeLogLine, request_id: str) -> bool:
    """Returns whether a line's request id matches exactly. An empty id matches every line."""
    return not request_id or line.get("request_id") == request_id


def _missing_node_warning(node: str, now: int) -> NodeLogLine:
    """Builds the warning shown when a node's logs could not be collected."""
    message = "this node did not respond, so its log lines are missing"
    return _build_warning(now / SECOND, message, node)


def earlier_run_warnings(
    home: Home, clock: Clock, started_at: float, since: int
) -> list[NodeLogLine]:
    """Returns a warning if the requested period includes an earlier run of the platform.

    Ray creates a new log folder at each start, so earlier lines are not read. ``since`` is in UTC
    µs and ``started_at`` in seconds.
    """
    downtime = SloLedger(home.levels).coverage(clock.now()).downtime
    if not any(since < period.start < started_at * SECOND for period in downtime):
        return []
    message = "platform started; earlier log lines are not included"
    return [_build_warning(started_at, message)]


def _build_warning(time: float, message: str, node: str = "") -> NodeLogLine:
    return {
        "time": time,
        "level": "WARNING",
        "logger": "tondo.logs",
        "message": message,
        "node": node,
    }


def _to_entry(line: NodeLogLine) -> LogEntry:
    fields = {name: value for name, value in line.items() if name not in _STANDARD_FIELDS}
    return {
        "at": format_time(int(line["time"] * SECOND)),
        "source": line["logger"],
        "node": line["node"],
        "level": line["level"],
        "text": line["message"],
        "about": fields,
    }


def _prediction_entries(
    platform: OfflineStores, request_id: str, log_access: LogAccess
) -> Iterator[tuple[float, LogEntry]]:
    """Yields a timestamp and log entry for each prediction logged for a request."""
    # Imported lazily to keep the remote log-reading tasks lightweight.
    from tondo.app.data.features import find_request_rows
    from tondo.serving.prediction_logs.records import logged_caller
    from tondo.training.package.answer import PREDICTION

    if not platform.has_lake:
        return
    for table in find_request_rows(platform.lake(), request_id):
        for row in table.to_pylist():
            logged_at = int(row["logged_at"].timestamp() * SECOND)
            if not log_access.allows_prediction(row["family"], logged_at):
                continue
            model, latency_ms = f"{row['family']}:{row['version']}", row["latency_us"] / 1_000
            fields = {name: row[name] for name in ("request_id", "row", "degradation")}
            fields |= {"model": model, "caller": logged_caller(row)}
            fields |= {name: orjson.loads(row[name]) for name in ("entities", "request")}
            data: LogEntry = {
                "at": format_time(logged_at),
                "source": "prediction log",
                "node": "",
                "level": "INFO",
                "text": f"{model} ({row['arm']}) predicted {row[PREDICTION]} in {latency_ms:g} ms",
                "about": fields,
            }
            yield logged_at / SECOND, data


def read_log_lines(folder: Path, text: str, since: float) -> Iterator[LogLine]:
    """Yields a folder's JSON log lines that contain ``text``, starting at Unix time ``since``."""
    encoded_text = orjson.dumps(text)[1:-1]
    read_names = set[str]()
    # Ray moves the files of ended processes into "old", perhaps at this moment.
    for path in chain(folder.glob(_LOG_FILE_PATTERN), folder.glob(f"old/{_LOG_FILE_PATTERN}")):
        with suppress(FileNotFoundError), path.open("rb") as file:
            if path.name in read_names or path.stat().st_mtime < since:
                continue
            read_names.add(path.name)
            lines = (
                _parse_line(line) for line in file if line.startswith(b"{") and encoded_text in line
            )
            yield from (line for line in lines if line and line["time"] >= since)


def logged(cluster: Cluster, text: str, since: float) -> tuple[list[NodeLogLine], list[str]]:
    """Returns the matching lines from all nodes, and the nodes that did not respond."""
    ray = connect(cluster)
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    read_task = ray.remote(num_cpus=0, max_retries=0, name="logs")(_read_local_lines)
    nodes = [node for node in ray.nodes() if node["Alive"]]
    strategies = [NodeAffinitySchedulingStrategy(node["NodeID"], soft=False) for node in nodes]
    refs = [
        read_task.options(scheduling_strategy=strategy).remote(text, since)
        for strategy in strategies
    ]
    ready_refs, _ = ray.wait(refs, num_returns=len(refs), timeout=_TIMEOUT_S)
    lines, unreachable_nodes = list[NodeLogLine](), list[str]()
    for node, ref in zip(nodes, refs, strict=True):
        if ref in ready_refs:
            with suppress(ray.exceptions.RayError):  # the node has left the cluster
                lines += ray.get(ref)
                continue
        unreachable_nodes.append(node["NodeManagerHostname"])
    return lines, unreachable_nodes


def _read_local_lines(text: str, since: float) -> list[NodeLogLine]:
    """Returns the matching log lines on the current node."""
    folder = local_log_folder()
    return [{**line, "node": machine.node()} for line in read_log_lines(folder, text, since)]


def _parse_line(line: bytes) -> LogLine | None:
    """Parses a JSON log line; returns None if the platform did not write it."""
    try:
        data = orjson.loads(line)
    except orjson.JSONDecodeError:
        return None
    is_tondo_line = isinstance(data, dict) and {"time", "level", "logger", "message"} <= data.keys()
    return data if is_tondo_line else None
