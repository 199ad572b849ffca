"""Replaces the sources in a model's code with the applied ones, which its features read too."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from tondo.app.catalog.namespaces import TABLE
from tondo.app.errors import DefinitionError
from tondo.app.installation.stores.definitions import MetadataAndLake

if TYPE_CHECKING:
    from tondo.features.definitions.sources import Source
    from tondo.training.canvas import CanvasModel, Spine


def resolve_spine_sources(
    platform: MetadataAndLake, model: CanvasModel, project: str, *, is_stored: bool = False
) -> Spine:
    """Returns the model's spine with its project's applied sources and stored table names.

    A source that is not applied keeps its definition. Stored code always gets the applied one,
    which may be newer. Raises DefinitionError if a label does not fit the applied source.
    """
    spine = model.spine
    if not spine.sources():
        return spine
    names = platform.names(TABLE, "Source")

    def resolve(source: Source) -> Source:
        table = names.find_stored_name(project, TABLE, source.table) or source.table
        if table == source.table and not spine.has_delay and not is_stored:
            return source
        name = names.find_stored_name(project, "Source", source.name)
        applied = (each for each in platform.library().sources() if each.name == name)
        return next(applied, None) or replace(source, table=table)

    try:
        return spine.map_sources(resolve)
    except DefinitionError as error:
        raise DefinitionError(
            f"{model.family} does not fit its applied source: {error.what}",
            f"{error.hint} If you changed the source, run: tondo apply".lstrip(),
        ) from None
