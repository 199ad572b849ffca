"""Warns about definitions that assume ordering or uniqueness that Kafka does not guarantee."""

from __future__ import annotations

import re
from collections.abc import Iterator

from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView

_CHANGE_METADATA_COLUMN = re.compile(r"op|(source\.)?ts_[mun]s|kafka\.(time|offset)")


def topic_warnings(definition: object) -> Iterator[str]:
    """Yields warnings for a Kafka-backed source or a feature view that reads such a source."""
    if isinstance(definition, Source) and definition.topic:
        yield from _event_id_warnings(definition)
    elif isinstance(definition, FeatureView) and definition.source.topic:
        yield from _ordering_warnings(definition)
        yield from _before_image_warnings(definition)


def _event_id_warnings(source: Source) -> Iterator[str]:
    ids = set(source.id_columns)
    if ids and source.partitions > 1 and ids.isdisjoint({"kafka.key", "kafka.partition"}):
        yield (
            f"source {source.name}: if an event_id is repeated in another partition of the topic, "
            "it counts twice online until the next materialization. Unless repeated messages "
            "have the same Kafka key, use partitions=1"
        )
    if "kafka.offset" in ids and "kafka.partition" not in ids:
        yield f"source {source.name}: offsets are per partition. Add kafka.partition to event_id"
    if ids and source.before_image and source.before_image not in ids:
        yield (
            f"source {source.name}: the old and the new row of an update need different ids. For "
            f"Debezium, add {source.before_image} and the position in the database's log, such as "
            "source.lsn, to event_id"
        )


def _before_image_warnings(view: FeatureView) -> Iterator[str]:
    aggregations = view.aggregations.values()
    columns = {name for each in aggregations for name in each.columns()}
    if any(each.window for each in aggregations):
        columns.add(view.source.event_time)
    metadata_columns = sorted(filter(_CHANGE_METADATA_COLUMN.fullmatch, columns))
    if metadata_columns and view.source.before_image:
        yield (
            f"view {view.name} depends on {', '.join(metadata_columns)}. A before image takes this "
            "metadata from the later change, so it retracts the wrong event. Use a table column"
        )


def _ordering_warnings(view: FeatureView) -> Iterator[str]:
    order_sensitive = [
        name for name, each in view.aggregations.items() if each.kind in ("first", "last")
    ]
    if order_sensitive and view.source.sequence is None:
        yield (
            f"view {view.name}: messages with the same {view.source.event_time} may be ordered by "
            f"value, not by topic offset, which affects {', '.join(order_sensitive)}. Add "
            f'"kafka.offset": int to the schema of {view.source.name}, and sequence="kafka.offset"'
        )
