"""Finds other sources that share a source's lake table."""

from __future__ import annotations

from collections import defaultdict

from tondo.app.catalog.visibility import Visibility
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView


def other_column_readers(platform: MetadataStores, source: Source) -> dict[str, str]:
    """Maps each column in a source's table to the other sources and views that read the column.

    A source without a schema reads only the columns that it or its views reference.
    """
    readers = defaultdict[str, set[str]](set)
    with platform.catalog() as catalog:
        visibility = Visibility(platform.identity, catalog.resources("Project"))
        resources = catalog.resources("Source", "FeatureView")
    for resource in resources:
        definition = resource.definition
        other_source = definition.source if isinstance(definition, FeatureView) else definition
        if not isinstance(other_source, Source) or other_source.table != source.table:
            continue
        if other_source.name == source.name:
            continue
        if isinstance(definition, FeatureView):
            reader, columns = f"view {definition.name}", definition.columns_read()
        else:
            reader, columns = (
                f"source {other_source.name}",
                (*other_source.named_columns, *(other_source.schema or ())),
            )
        for column in columns:
            readers[column].add(reader if visibility.is_visible(resource) else "another project")
    return {column: ", ".join(sorted(names)) for column, names in readers.items()}
