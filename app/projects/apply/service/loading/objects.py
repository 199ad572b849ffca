"""Loads definitions and models that were passed as Python objects instead of files."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from tondo.app.catalog.resources import Resource, resource_from_definition
from tondo.app.errors import DefinitionError
from tondo.app.projects.apply.service.loading.model_checks import model_warnings
from tondo.app.projects.apply.service.loading.paths import family_resource
from tondo.features.definitions.library import Library
from tondo.features.definitions.mistakes.units import bare_number_warnings
from tondo.features.definitions.views import Definition
from tondo.features.findings import Finding

if TYPE_CHECKING:
    from tondo.training.canvas import CanvasModel


def load_objects(
    objects: Sequence[Definition | CanvasModel],
) -> tuple[list[Resource], list[Finding]]:
    """Returns the resources of objects and of all that they contain, and warnings about them.

    References by name are not checked, since they may be to applied definitions.
    """
    library = Library()
    try:
        library.add(*_definitions(objects))
    except DefinitionError as error:
        hint = "After changing a definition, run the cells that use it again. Or rename one."
        raise DefinitionError(error.what, hint) from None
    models = [*dict.fromkeys(each for each in objects if not isinstance(each, Definition))]
    families = [model.family for model in models]
    for family in (each for each in families if families.count(each) > 1):
        raise DefinitionError(f"several models have the family {family}", "Pass one of them.")
    resources = [*map(resource_from_definition, library.definitions())]
    resources += map(family_resource, models)
    warnings = [line for each in library.definitions() for line in bare_number_warnings(each)]
    return resources, [*dict.fromkeys(warnings), *model_warnings(models, resources)]


def _definitions(objects: Sequence[Definition | CanvasModel]) -> Iterator[Definition]:
    for each in objects:
        if isinstance(each, Definition):
            yield each
        else:
            yield from each.services
            yield from each.spine.sources()
