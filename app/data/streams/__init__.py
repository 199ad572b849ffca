"""Streams: event intake, stream workers and Kafka topics."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .results import DeadLetterReason, StreamedSource, StreamWorkerHealth
    from .service.event_intake import EventWriter
    from .service.event_sources import ValidatingEventSink, check_no_topic
    from .service.held_views import describe_lagging_views, report_held_views
    from .service.overview import count_dead_letter_reasons, list_partition_statuses
    from .service.processors import checkpoint_folder, current_node_id, open_local_processors
    from .service.workers import (
        StreamWorkers,
        eligible_nodes,
        release_partitions,
        running_workers,
        serving_nodes,
        worker_health,
    )
else:
    __getattr__, __dir__ = lazy_exports(__name__)
