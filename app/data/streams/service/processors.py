"""Opens stream processors and starts their workers."""

from __future__ import annotations

import hashlib
import logging
import shutil
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tondo.app.catalog.definitions import build_library
from tondo.app.catalog.documents import deserialize_resource
from tondo.app.catalog.view_versions import ActiveDefinitions
from tondo.app.control.client import ActorControl
from tondo.app.data.streams.service.feeds import open_exclusive_feed
from tondo.app.errors import Conflict, NotFound
from tondo.app.installation.actor_names import stream_actor_name
from tondo.app.installation.compose import Platform, platform_at
from tondo.app.installation.pending_erasures import check_not_paused, read_pending
from tondo.app.installation.settings import single_node_settings
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.installation import Installation
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView, joined_views
from tondo.features.system.privacy import create_private_folder
from tondo.features.values.naming import did_you_mean
from tondo.serving.logs import add_log_fields, log_as_json

if TYPE_CHECKING:
    from tondo.features.stream.log import EventLog
    from tondo.features.stream.processor import StreamProcessor


def source_for_stream(library: Library, stream: str) -> Source:
    """Returns the source that owns a stream.

    Raises NotFound if no source uses the stream, and Conflict if several do.
    """
    sources = [source for source in library.sources() if source.stream == stream]
    if not sources:
        streams = [source.stream for source in library.sources() if source.stream is not None]
        raise NotFound(
            f"no source has the stream {stream!r}", did_you_mean(stream, streams, "streams")
        )
    if len(sources) > 1:
        raise Conflict(
            f"several sources use the stream {stream!r}: {', '.join(s.name for s in sources)}",
            "Use a different stream name for each source.",
        )
    return sources[0]


def open_processor(
    platform: Platform,
    source: Source,
    views: Sequence[FeatureView],
    partition: int,
    log: EventLog | None = None,
    *,
    functions_in_background: bool = True,
) -> StreamProcessor:
    """Opens a partition's processor from its checkpoint. The caller must close it.

    Raises Conflict if the partition is already open in this process.
    """
    from tondo.features.stream.processor import StreamProcessor
    from tondo.features.stream.snapshots import open_checkpoint

    stream = str(source.stream)
    if any(join.view.source.derived for view in views for join in joined_views(view.source)):
        from tondo.features.derived.side_tables import locate_views

        views = locate_views(platform.lake(), views)
    snapshots = platform.snapshots(stream, partition)
    checkpoint = open_checkpoint(checkpoint_folder(platform) / stream / str(partition), snapshots)
    own_logs = ExitStack()

    def open_log(of_source: Source) -> Any:
        new_log: Any = platform.event_log(str(of_source.stream), of_source.partitions)
        return own_logs.enter_context(closing(new_log))

    try:
        return StreamProcessor(
            source,
            views,
            partition,
            log=log or open_log(source),
            checkpoint=checkpoint,
            store=platform.online(),
            lake=platform.lake(),
            future_tolerance=platform.settings.lake.future_tolerance_s * 1_000_000,
            snapshots=snapshots,
            functions_in_background=functions_in_background,
            open_log=open_log,
            on_close=own_logs.close,
        )
    except BaseException:
        checkpoint.close()
        own_logs.close()
        raise


def open_local_processors(
    platform: Platform, source: Source
) -> Iterator[tuple[StreamProcessor, int]]:
    """Yields a (processor, end offset) pair for each partition, for use without a cluster.

    Each processor is closed before the next is opened. If workers may later run on other nodes, a
    snapshot is saved for them to resume from, because the log may delete consumed events. Python
    functions only run if the caller waits for them.
    """
    views, settings = (
        platform.active_definitions(source.name).views_for_source(source),
        platform.settings,
    )
    log: Any = platform.event_log(str(source.stream), source.partitions)
    with closing(log):
        for partition in range(source.partitions):
            processor = open_processor(
                platform, source, views, partition, log, functions_in_background=False
            )
            with closing(processor):
                yield processor, log.end(partition)
                if settings.stream.checkpoint_dir or settings.storage.url:
                    processor.snapshot()


def checkpoint_folder(platform: Installation) -> Path:
    """Returns the folder where this process stores stream checkpoints.

    Node-local checkpoints are only valid until the cluster restarts, and older ones are deleted. A
    restarted cluster must load the snapshots instead, because entities may have been erased.
    """
    home, cluster = platform.home, platform.cluster()
    local_dir = str(home.run / "streams") if home.copied.exists() else ""
    base_dir = platform.settings.stream.checkpoint_dir or local_dir
    if not base_dir or cluster is None:
        return home.stream
    name = hashlib.sha256(str(home.root).encode()).hexdigest()[:12]
    cluster_dir = create_private_folder(Path(base_dir) / name) / cluster.id
    for sibling_dir in cluster_dir.parent.glob("*"):
        if sibling_dir != cluster_dir:
            shutil.rmtree(sibling_dir, ignore_errors=True)
    return cluster_dir / current_node_id()


def current_node_id() -> str:
    """Returns the id of the Ray node that this process runs on."""
    import ray

    return str(ray.get_runtime_context().get_node_id())


def definitions(platform: MetadataAndLake) -> ActiveDefinitions:
    """Loads the current definitions for a stream worker.

    On a multi-node cluster they are fetched from the control actor, because the catalog is only
    readable on that actor's machine.
    """
    cluster = platform.cluster()
    if cluster is None or single_node_settings(platform.settings):
        return platform.active_definitions()
    data = ActorControl(cluster).ask("definitions", {})
    resources, replaced_resources = (
        map(deserialize_resource, data[key]) for key in ("resources", "replaced")
    )
    return ActiveDefinitions(
        platform.with_table_schemas(build_library(resources, replaced_resources)), data["readers"]
    )


def build_processor(home: str, stream: str, partition: int) -> StreamProcessor:
    """Opens a partition's processor with the current definitions, in its worker's process."""
    log_as_json(logging.getLogger("tondo"))
    add_log_fields(stream=stream)
    platform = platform_at(Path(home))
    check_not_paused(stream, read_pending(platform.home).paused_workers)
    active_definitions = definitions(platform)
    source = source_for_stream(active_definitions.library, stream)
    return open_processor(platform, source, active_definitions.views_for_source(source), partition)


def start_worker(
    platform: Installation, stream: str, partition: int, *, node: str, tied: bool = False
) -> Any:
    """Returns a partition's worker, starting it on ``node`` if it is not running."""
    from tondo.actors.online.stream_worker import start_stream_worker

    settings = platform.settings.stream
    return start_stream_worker(
        stream_actor_name(stream, partition),
        partial(build_processor, str(platform.home.root), stream, partition),
        partial(open_exclusive_feed, str(platform.home.root), partition),
        intervals={
            "flush_s": settings.flush_s,
            "land_s": settings.land_s,
            "snapshot_s": settings.snapshot_s,
        },
        traces=platform.traces,
        node=node,
        tied=tied,
    )
