"""Warns about effects on a table's rows when its sources are renamed, added or deleted."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from tondo.app.catalog.resources import Resource
from tondo.app.control.warnings.source_changes import retroactive_effects
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import FOREVER, duration


def successor_warnings(
    before: Sequence[Resource], after: Sequence[Resource], nonempty_tables: Collection[str]
) -> Iterator[str]:
    """Warns when a replacement source interprets the stored rows differently."""
    old, new = _sources_by_name(before), _sources_by_name(after)
    pairs = {
        (removed, added)
        for removed in old.keys() - new.keys()
        for added in new.keys() - old.keys()
        if old[removed].table == new[added].table
    }
    for old_name, new_name in sorted(pairs | {*_source_switches(before, after)}):
        source, successor = old.get(old_name), new.get(new_name)
        if source and successor and (source.at or source.table in nonempty_tables):
            for note in retroactive_effects(source, successor):
                if "keep=" not in note:  # retention_warnings covers retention changes
                    yield f"Source/{new_name} replaces {old_name}, and {note}."


def retention_warnings(
    before: Sequence[Resource], after: Sequence[Resource], nonempty_tables: Iterable[str]
) -> Iterator[str]:
    """Warns when adding, moving or removing a source shortens a table's retention period."""
    old, new = _sources_by_name(before), _sources_by_name(after)
    changed = [name for name in {*old, *new} if old.get(name) != new.get(name)]
    tables = {sources[name].table for sources in (old, new) for name in changed if name in sources}
    for name in old.keys() & new.keys():
        is_shorter = (new[name].keep or FOREVER) < (old[name].keep or FOREVER)
        if is_shorter and old[name].table == new[name].table:
            tables.discard(new[name].table)  # already reported as a consequence in the plan
    for table in sorted(tables.intersection(nonempty_tables)):
        if (retention := _retention(table, new.values())) < _retention(table, old.values()):
            yield (
                f"The next maintenance run will delete rows in {table} older than "
                f"{duration(retention)}. After this change, that is the longest keep= among the "
                "table's sources."
            )


def _sources_by_name(resources: Iterable[Resource]) -> dict[str, Source]:
    definitions = {each.name: each.definition for each in resources if each.kind == "Source"}
    return {name: each for name, each in definitions.items() if isinstance(each, Source)}


def _source_switches(
    before: Sequence[Resource], after: Sequence[Resource]
) -> Iterator[tuple[str, str]]:
    """Yields the old and new source name for each view that switches sources."""
    views = {each.address: each for each in before if each.kind == "FeatureView"}
    for resource in after:
        if views.get(resource.address, resource).spec != resource.spec:
            old, new = views[resource.address].definition, resource.definition
            assert isinstance(old, FeatureView)
            assert isinstance(new, FeatureView)
            if old.source.name != new.source.name:
                yield old.source.name, new.source.name


def _retention(table: str, sources: Iterable[Source]) -> int:
    """Returns a table's retention period, which is the longest ``keep`` of its sources.

    Retention is unlimited if the table has no sources or they use different event time columns.
    """
    readers = [source for source in sources if source.table == table]
    if len({source.event_time for source in readers}) != 1:
        return FOREVER
    return max(source.keep or FOREVER for source in readers)
