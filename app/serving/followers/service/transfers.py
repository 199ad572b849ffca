"""Sends packages and features to a follower, and receives its predictions and reports."""

from __future__ import annotations

import logging
import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import msgpack
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.errors import BadInput, NotFound
from tondo.app.governance.erasure import ErasedRows
from tondo.app.installation.audit_log.reads import record_reads
from tondo.app.installation.audit_log.record import record_refusals
from tondo.app.installation.compose import Platform
from tondo.app.installation.follower_registry import Follower, FollowerRegistry
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.models.registry import export_code, write_bundle
from tondo.app.serving.followers.results import LogReceipt, RefusalReceipt
from tondo.app.serving.followers.service.messages import FeatureRequest, LookupReport, RefusalReport
from tondo.app.serving.followers.service.permissions import check_packages
from tondo.app.serving.followers.service.served_state import ServedState
from tondo.features.durations import MINUTE
from tondo.features.online.copying.changes import CopyState, Frame, view_changes
from tondo.features.stream.changed_keys import keys_with_events
from tondo.serving.errors import Forbidden
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.tables import read_batch
from tondo.serving.reads import DataRead
from tondo.serving.refusals import RejectedRequest

_DIGEST_PATTERN = re.compile(r"[0-9a-f]{64}-[0-9]{1,9}")
_DIGEST_LIFETIME = 10 * MINUTE
"""A digest expires with its snapshot, which is usually kept for a day."""
_log = logging.getLogger("tondo.followers")


def write_package(platform: Platform, follower: Follower, digest: str, folder: Path) -> Path:
    """Writes a package and its features' functions as a signed file in ``folder``."""
    if digest not in {each.partition("/")[0] for each in follower.digests}:
        raise NotFound(f"package {digest[:12]} is not part of the followed deployments")
    check_packages(ServedState(platform), follower.actor, follower.digests)
    package, file = platform.artifacts().path(digest), folder / "package.tondo"
    artifacts = {"package": package, **export_code(platform, package, folder)}
    write_bundle(file, {"version": {}, "held": ""}, artifacts, platform.home.signing_key)
    return file


def feature_frames(
    served: ServedState, follower: Follower, request: FeatureRequest
) -> Iterator[Frame]:
    """Returns the frames that update a follower's copy of a view."""
    view = served.views(follower.digests).get(request.view)
    if view is None:
        raise NotFound(f"view {request.view} is not part of the followed deployments")
    check_packages(served, follower.actor, follower.digests)
    try:
        since = None if request.since is None else CopyState.from_data(request.since)
    except TypeError, ValueError:
        raise BadInput("since is not the state of a copy", "Upgrade the platform.") from None
    epochs = served.epochs()  # before the cells are read, so that a later erasure changes them
    if not (versions := served.online.versions(request.view)):
        hint = f"Run: tondo features materialize {view.name}"
        raise NotFound(f"view {request.view} is not in the online store", hint)
    open_log = partial(served.platform.event_log, str(view.source.stream), view.source.partitions)
    changed_keys = partial(keys_with_events, view, open_log)
    return view_changes(
        served.online, versions[0], since=since, epochs=epochs, changed_keys=changed_keys
    )


def append_predictions(
    platform: OfflineStores, follower: Follower, table: str, digest: str, body: bytes
) -> LogReceipt:
    """Commits an upload to the lake, unless the lake already has its digest.

    The lake is the only record of what has arrived, so this also holds after a failover.
    """
    if table not in follower.tables:
        raise Forbidden(
            f"follower {follower.name} has never followed a model that logs to {table}",
            "Follow that model's deployment again, or remove its folder from run/predictions.",
        )
    if not _DIGEST_PATTERN.fullmatch(digest):
        raise BadInput(f"{digest[:80]!r} is not the digest of an upload")
    batches, damaged_count = _decode_upload(table, body)
    registry, lake = FollowerRegistry(platform.home), LakePredictions(platform.lake())
    row_count = 0
    with registry.log_lock():
        erasures = [ErasedRows(**data) for data in registry.erased_rows(follower.id)]
        for index, rows in enumerate(batches):
            if not lake.has_batch(table, f"{digest}-{index}"):
                for erasure in erasures:
                    rows = erasure.remove_from(table, rows, platform.lake_location.keyring)
                if not _is_recent(rows, platform.clock.now()):
                    rows = lake.drop_stored(table, rows)
                lake.append(table, rows, f"{digest}-{index}")
                row_count += rows.num_rows
    return {"rows": row_count, "damaged": damaged_count}


def _is_recent(rows: pa.Table, now: int) -> bool:
    """Whether the lake would surely still have the digest of an earlier commit of these rows."""
    newest = pc.max(rows["logged_at"].cast(pa.int64())).as_py()
    return newest is None or abs(now - newest) < _DIGEST_LIFETIME


def _decode_upload(table: str, body: bytes) -> tuple[list[pa.Table], int]:
    """Returns an upload's rows, in one table per schema, and its number of damaged batches."""
    try:
        payloads = list(msgpack.unpackb(body))
    except TypeError, ValueError, msgpack.UnpackException:
        raise BadInput("the body is not a list of prediction batches") from None
    by_schema, damaged_count = defaultdict[pa.Schema, list[pa.Table]](list), 0
    for payload in payloads:
        try:
            rows = read_batch(payload)
        except MemoryError:
            raise
        except Exception as error:  # its text could quote an entity's key
            _log.error("a follower sent unreadable predictions: %s", type(error).__name__)
            damaged_count += 1
            continue
        if {*map(table_name, rows["family"].unique().to_pylist())} - {table}:
            raise BadInput(f"the upload has predictions that do not belong in {table}")
        by_schema[rows.schema].append(rows)
    return [pa.concat_tables(each).combine_chunks() for each in by_schema.values()], damaged_count


def audit_lookups(
    platform: Installation, follower: Follower, report: LookupReport
) -> RefusalReceipt:
    """Adds the lookups that a follower served to the audit log, marked with its name."""
    counts, what = Counter[tuple[DataRead, int]](), f"reported by follower {follower.name}"
    for each in report.lookups:
        read = DataRead(each.actor, "look up", each.subject, what, each.views)
        counts[read, each.hour] += each.count
    if platform.settings.audit.reads:
        record_reads(platform, counts)
    return {"requests": counts.total()}


def audit_refusals(platform: Platform, follower: Follower, report: RefusalReport) -> RefusalReceipt:
    """Adds the requests that a follower rejected to the audit log, marked with its name."""
    refusals = defaultdict[RejectedRequest, int](int)
    for each in report.requests:
        what = f"{each.what} (reported by follower {follower.name})"
        refusals[RejectedRequest(each.actor, "serving", each.path, what, each.reason)] += each.count
    record_refusals(platform, refusals)
    return {"requests": sum(refusals.values())}
