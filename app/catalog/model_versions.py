"""Resolves model references to versions in the model registry."""

from __future__ import annotations

from tondo.app.catalog.production import is_draft
from tondo.app.catalog.run_status import gate_failure_reason, has_active_run
from tondo.app.catalog.specs import CHAMPION
from tondo.app.catalog.store import Catalog
from tondo.app.errors import Conflict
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


def find_version_to_use(catalog: Catalog, gallery: Gallery, text: str) -> ModelVersion:
    """Resolves a reference to the version that is to predict.

    A bare name means the champion. Without one, it can mean only a family's sole version, since
    each training would otherwise change the predictions unchecked. Raises Conflict.
    """
    version = find_version(gallery, text)
    family, reference = registry.read_reference(text)
    if reference is not None or CHAMPION in registry.aliases_of(gallery.history(family)):
        return version
    if version.version > 1:
        problem = "several versions"
    elif is_draft(catalog, gallery, version):
        problem = "only a draft"
    elif gate_failure_reason(catalog, version) or has_active_run(catalog, version):
        problem = "no version that has passed its gates"
    else:
        return version
    raise Conflict(
        f"{family} has no champion, and {problem}",
        f"Promote a version, or name one as {family}:NUMBER. List them: tondo models list {family}",
    )


def check_family(gallery: Gallery, family: str) -> None:
    """Raises NotFound, suggesting similar names, if the model family has no versions."""
    gallery.get(family, 1)


def overall_test_metrics(version: ModelVersion) -> dict[str, float | None]:
    """Returns a version's overall test set metrics, keyed by metric name."""
    return {m.name: m.value for m in version.metrics if m.split == "test" and not m.segment}
