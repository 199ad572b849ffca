"""Warns about definitions that assume ordering or uniqueness that Kafka does not guarantee."""

from __future__ import annotations

import re
from collections.abc import Iterator

from tondo.app.control.source_checks import SPLIT_IDS, splits_ids
from tondo.features.definitions.nested import features_with
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.findings import Finding

_CHANGE_METADATA_COLUMN = re.compile(r"op|(source\.)?ts_[mun]s|kafka\.(time|offset)")


def topic_warnings(definition: object) -> Iterator[Finding]:
    """Yields warnings for a Kafka-backed source or a feature view that reads such a source."""
    if isinstance(definition, Source) and definition.topic:
        yield from _event_id_warnings(definition)
    elif isinstance(definition, FeatureView) and definition.source.topic:
        yield from _ordering_warnings(definition)
        yield from _before_image_warnings(definition)


def _event_id_warnings(source: Source) -> Iterator[Finding]:
    id_columns = set(source.id_columns)
    if splits_ids(source):  # only an earlier release applied such a source
        yield Finding(
            "topic-event-id",
            f"source {source.name}: {SPLIT_IDS}",
            "Read the topic with a new source that has partitions=1",
            subject=source.name,
        )
    if "kafka.offset" in id_columns and "kafka.partition" not in id_columns:
        yield Finding(
            "topic-event-id",
            f"source {source.name}: offsets are per partition",
            "Add kafka.partition to event_id",
            subject=source.name,
            severity="error",
        )
    if id_columns and source.before_image and source.before_image not in id_columns:
        yield Finding(
            "before-images",
            f"source {source.name}: an update's before and after rows need different ids",
            f"For Debezium, add {source.before_image} and the database log position, such as "
            "source.lsn, to event_id",
            subject=source.name,
            severity="error",
        )


def _before_image_warnings(view: FeatureView) -> Iterator[Finding]:
    aggregations = view.aggregations.values()
    columns = {name for each in aggregations for name in each.columns()}
    if any(each.window for each in aggregations):
        columns.add(view.source.event_time)
    metadata_columns = sorted(filter(_CHANGE_METADATA_COLUMN.fullmatch, columns))
    if metadata_columns and view.source.before_image:
        yield Finding(
            "before-images",
            f"view {view.name} depends on {', '.join(metadata_columns)}. A before image "
            "inherits this metadata from the update message, so it would retract the wrong "
            "event",
            "Use a table column instead",
            subject=view.name,
            severity="error",
        )


def _ordering_warnings(view: FeatureView) -> Iterator[Finding]:
    order_sensitive_features = features_with(
        view, lambda each: each.kind in ("first", "last") or each.event_count is not None
    )
    if order_sensitive_features and view.source.sequence is None:
        yield Finding(
            "event-order",
            f"view {view.name}: messages with the same {view.source.event_time} may be "
            "ordered by value, not by topic offset, which affects "
            f"{', '.join(order_sensitive_features)}",
            f'Add "kafka.offset": int to the schema of {view.source.name}, and '
            'sequence="kafka.offset"',
            subject=view.name,
        )
