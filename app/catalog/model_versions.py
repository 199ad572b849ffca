"""Resolves model references to versions in the model registry."""

from __future__ import annotations

from tondo.app.catalog.specs import CHAMPION
from tondo.training import gallery as registry
from tondo.training.gallery import Gallery, ModelVersion


def find_version(gallery: Gallery, text: str) -> ModelVersion:
    """Resolves a ``FAMILY[:VERSION|@ALIAS]`` reference to a model version.

    A bare family name resolves to the champion, or to the latest version if there is no champion.
    Raises BadInput for a malformed reference and NotFound for an unknown version.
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


def overall_test_metrics(version: ModelVersion) -> dict[str, float | None]:
    """Returns a version's overall test set metrics, keyed by metric name."""
    return {m.name: m.value for m in version.metrics if m.split == "test" and not m.segment}
