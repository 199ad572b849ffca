"""Warns about effects on a table's rows when its sources are renamed, added or deleted."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from tondo.app.catalog.resources import Resource
from tondo.app.control.warnings.source_changes import retroactive_effects
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import FOREVER, duration
from tondo.features.findings import Finding


def successor_warnings(
    old_resources: Sequence[Resource],
    new_resources: Sequence[Resource],
    nonempty_tables: Collection[str],
) -> Iterator[Finding]:
    """Warns when a replacement source interprets the stored rows differently."""
    old_sources, new_sources = _sources_by_name(old_resources), _sources_by_name(new_resources)
    replacements = {
        (removed_name, added_name)
        for removed_name in old_sources.keys() - new_sources.keys()
        for added_name in new_sources.keys() - old_sources.keys()
        if old_sources[removed_name].table == new_sources[added_name].table
    }
    for old_name, new_name in sorted(
        replacements | {*_source_switches(old_resources, new_resources)}
    ):
        source, successor = old_sources.get(old_name), new_sources.get(new_name)
        if source and successor and (source.at or source.table in nonempty_tables):
            for note in retroactive_effects(source, successor):
                if "keep=" not in note:  # retention_warnings covers retention changes
                    yield Finding(
                        "retroactive-change",
                        f"Source/{new_name} replaces {old_name}, and {note}.",
                        subject=f"Source/{new_name}",
                    )


def retention_warnings(
    old_resources: Sequence[Resource],
    new_resources: Sequence[Resource],
    nonempty_tables: Iterable[str],
) -> Iterator[Finding]:
    """Warns when adding, moving or removing a source shortens a table's retention period."""
    old_sources, new_sources = _sources_by_name(old_resources), _sources_by_name(new_resources)
    changed_names = [
        name
        for name in {*old_sources, *new_sources}
        if old_sources.get(name) != new_sources.get(name)
    ]
    tables = {
        sources[name].table
        for sources in (old_sources, new_sources)
        for name in changed_names
        if name in sources
    }
    for name in old_sources.keys() & new_sources.keys():
        is_shorter = (new_sources[name].keep or FOREVER) < (old_sources[name].keep or FOREVER)
        if is_shorter and old_sources[name].table == new_sources[name].table:
            tables.discard(new_sources[name].table)  # already reported as a consequence in the plan
    for table in sorted(tables.intersection(nonempty_tables)):
        if (retention := _table_retention(table, new_sources.values())) < _table_retention(
            table, old_sources.values()
        ):
            yield Finding(
                "retroactive-change",
                f"The next maintenance run will delete rows in {table} older than "
                f"{duration(retention)}. After this change, that is the longest keep= among "
                "the table's sources.",
                subject=table,
            )


def _sources_by_name(resources: Iterable[Resource]) -> dict[str, Source]:
    definitions = {each.name: each.definition for each in resources if each.kind == "Source"}
    return {name: each for name, each in definitions.items() if isinstance(each, Source)}


def _source_switches(
    old_resources: Sequence[Resource], new_resources: Sequence[Resource]
) -> Iterator[tuple[str, str]]:
    """Yields the old and new source name for each view that switches sources."""
    views = {each.address: each for each in old_resources if each.kind == "FeatureView"}
    for resource in new_resources:
        if views.get(resource.address, resource).spec != resource.spec:
            old_view, new_view = views[resource.address].definition, resource.definition
            assert isinstance(old_view, FeatureView)
            assert isinstance(new_view, FeatureView)
            if old_view.source.name != new_view.source.name:
                yield old_view.source.name, new_view.source.name


def _table_retention(table: str, sources: Iterable[Source]) -> int:
    """Returns a table's retention period, which is the longest ``keep`` of its sources.

    Retention is unlimited if the table has no sources or they use different event time columns.
    """
    table_sources = [source for source in sources if source.table == table]
    if len({source.event_time for source in table_sources}) != 1:
        return FOREVER
    return max(source.keep or FOREVER for source in table_sources)
