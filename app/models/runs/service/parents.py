"""Finds the versions whose weights a model takes over."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from tondo.app.catalog.specs import CHAMPION, parse_version_reference
from tondo.app.errors import NotFound
from tondo.app.installation.current_project import detect_project
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs.service.model_files import find_project_dir
from tondo.features.system.files import atomic_write
from tondo.training.canvas import CanvasModel
from tondo.training.gallery import ModelVersion, check_not_pruned
from tondo.training.warm_start.loading import load_parent
from tondo.training.warm_start.parent import FROM_SCRATCH_HINT, Parent

_PIN_FILE = "start-from"


def find_sibling_family(
    platform: MetadataStores, model: CanvasModel, file: Path, family: str
) -> str | None:
    """Returns a family's stored name, or None if it belongs to another project than the model.

    Sharing a model does not allow others to copy its weights.
    """
    with platform.catalog() as catalog:
        own = catalog.find("ModelFamily", model.family)
        project = own.resource.project if own else detect_project(find_project_dir(file))
        names = platform.names("ModelFamily")
        family = names.find_stored_name(project, "ModelFamily", family) or family
        stored = catalog.find("ModelFamily", family)
    return None if stored and stored.resource.project != project else family


def pin_parent(
    platform: MetadataStores, model: CanvasModel, file: Path, folder: Path
) -> ModelVersion | None:
    """Returns the version in ``start_from``, or None if that is an alias without one yet.

    The run's ``folder`` keeps the answer, since a resumed run has checkpoints of that version.
    """
    family, reference = _parse_reference(model.start_from)
    stored_name = find_sibling_family(platform, model, file, family) if family else model.family
    pin, version = folder / _PIN_FILE, None
    with platform.gallery() as gallery:
        if stored_name is None or stored_name not in (model.family, *gallery.families()):
            raise NotFound(
                f"start_from: model {family!r} not found in the project of {model.family}",
                FROM_SCRATCH_HINT,
            )
        if pin.exists():
            version = gallery.get(stored_name, int(text)) if (text := pin.read_text()) else None
        elif isinstance(reference, int):
            version = gallery.get(stored_name, reference)
        else:
            with suppress(NotFound):
                version = gallery.get(stored_name, reference)
    with atomic_write(pin) as temp_path:
        temp_path.write_text(str(version.version) if version else "")
    if version is not None:
        check_not_pruned(version)
    return version


def _parse_reference(text: str) -> tuple[str, int | str]:
    """Splits a reference into its family, which may be "", and a number or an alias."""
    family, separator, reference = text.replace("@", ":").partition(":")
    if not separator:  # only families have a dot
        family, reference = (text, CHAMPION) if "." in text else ("", text)
    return family, parse_version_reference(reference.lstrip(":"))


def restore_parent(
    platform: MetadataStores, model: CanvasModel, version: ModelVersion
) -> Parent | None:
    """Returns what a version's training started from. Raises Conflict if that was pruned."""
    if not version.started_from:
        return None
    family, _, number = version.started_from.rpartition(":")
    with platform.gallery() as gallery:
        parent = gallery.get(family, int(number))
    check_not_pruned(parent)
    return load_parent(model, parent, platform.package(parent.digest))
