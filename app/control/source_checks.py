"""Refuses new sources whose events would count differently online and offline."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from tondo.app.catalog.resources import Resource
from tondo.app.errors import DefinitionError
from tondo.features.definitions.sources import Source

SPLIT_IDS = (
    "a duplicate event_id in another partition of the topic counts twice online, because each "
    "worker knows only its own ids"
)


def check_new_sources(applied: Mapping[str, Resource], changed: Sequence[Resource]) -> None:
    """Raises DefinitionError for a fault that the applied source does not have already."""
    for resource in changed:
        old = applied.get(resource.address)
        if splits_ids(resource.definition) and not (old and splits_ids(old.definition)):
            raise DefinitionError(
                f"source {resource.name}: {SPLIT_IDS}",
                "Use partitions=1. Or, if duplicates always share a partition, add "
                "kafka.partition to schema= and event_id=.",
            )


def splits_ids(source: object) -> bool:
    """Whether copies of an event can reach different workers. Tondo routes pushed events by id."""
    # A key does not fix the partition: producers may choose it, and topics can grow.
    return (
        isinstance(source, Source)
        and bool(source.topic and source.id_columns)
        and source.partitions > 1
        and "kafka.partition" not in source.id_columns
    )
