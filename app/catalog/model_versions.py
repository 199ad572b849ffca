"""Finds the model versions that resources and requests refer to."""

from __future__ import annotations

from tondo.app.catalog.specs import CHAMPION
from tondo.training import gallery as registry
from tondo.training.gallery import Gallery, ModelVersion


def find_version(gallery: Gallery, text: str) -> ModelVersion:
    """The version that ``FAMILY[:VERSION|@ALIAS]`` names; by default the champion or the newest.

    Raises BadInput for another form, NotFound for an unknown version.
    """
    family, reference = registry.read_reference(text)
    if reference is None:
        check_family(gallery, family)
        aliases = registry.aliases_of(gallery.history(family))
        reference = aliases.get(CHAMPION) or gallery.list(family)[-1].version
    return gallery.get(family, reference)


def check_family(gallery: Gallery, family: str) -> None:
    """Raises NotFound, suggesting similar names, if the model family has no versions."""
    gallery.get(family, 1)


def main_metrics(version: ModelVersion) -> dict[str, float | None]:
    """The metrics on all test rows, by name."""
    return {m.name: m.value for m in version.metrics if m.split == "test" and not m.segment}
