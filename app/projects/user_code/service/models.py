"""Decides which code an applied model gets, and turns that code into a project again."""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import orjson
import yaml

from tondo.app.access.roles import Identity
from tondo.app.catalog.model_differences import format_definition_changes
from tondo.app.catalog.resources import API_VERSION, Resource
from tondo.app.errors import DamagedData, NotFound
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.operations.code_permission import authorize_code_upload
from tondo.app.projects.user_code.service.access import CodeAccess
from tondo.app.projects.user_code.service.references import resource_code
from tondo.app.projects.user_code.service.storing import store_bundles
from tondo.features.system.project_folders import PROJECT_FILE
from tondo.features.user_code.bundles import CODE, FILES, MANIFEST
from tondo.features.user_code.locations import bundle_folder, register_store
from tondo.serving.errors import Forbidden
from tondo.training.checkout import Checkout, save_checkout, saved_checkout


def resolve_model_code(
    platform: MetadataStores, caller: Identity, family: Resource, applied: Resource | None
) -> Resource:
    """Returns a requested family with the code and the origin that it would be stored with.

    An unchanged definition keeps its code, so that an edit elsewhere in its files, or a new commit,
    changes nothing. A family that has no code gets none from a caller who may not upload it.
    """
    spec, old_spec = dict(family.spec), applied.spec if applied else {}
    old, new = old_spec.get("definition"), spec.get("definition")
    is_same = bool(old and new) and not format_definition_changes(old or {}, new or {})
    if is_same:
        spec["definition"] = old
    if "code" not in old_spec:
        try:
            if caller.name and "code" in spec:
                authorize_code_upload(platform.settings, caller, family.project)
        except Forbidden:
            del spec["code"]
    elif is_same and applied and _can_keep_code(platform, family, applied):
        spec["code"] = old_spec["code"]
    # The applied file no longer has the definition if that was changed from somewhere else.
    is_replaced = not is_same and "code" in spec
    origin = family.origin or (applied.origin if applied and not is_replaced else "")
    return replace(family, spec=spec, origin=origin)


def _can_keep_code(platform: MetadataStores, family: Resource, applied: Resource) -> bool:
    if (family.project, family.spec["service"]) != (applied.project, applied.spec["service"]):
        return False
    digest = applied.spec["code"]["digest"]
    if digest != family.spec.get("code", {}).get("digest"):
        return platform.code_store().has(digest)
    with suppress(NotFound):  # restores a lost bundle here, since an unchanged plan is not applied
        store_bundles(platform, [digest])
    return True


def check_model_code(
    platform: MetadataStores, caller: Identity, resources: Sequence[Resource]
) -> None:
    """Raises Forbidden if the caller may not add the models' code, or BadInput if it is missing.

    Only an apply needs this. A plan runs no model's code, so every reviewer can see one.
    """
    access = CodeAccess(platform, caller)
    families = [each for each in resources if each.kind == "ModelFamily"]
    for family in families:
        access.authorize(family.address, resource_code(family), family.project)
    for family in families:
        access.require_bundles(family.address, resource_code(family))


def stored_model_file(platform: MetadataStores, code: Mapping[str, Any], project: str) -> Path:
    """Returns the model file in a read-only project that has the stored ``code`` of a family.

    Raises NotFound, DamagedData or Unavailable.
    """
    register_store(platform.code_store().location)
    bundle = bundle_folder(code["digest"])
    manifest = orjson.loads((bundle / MANIFEST).read_bytes())
    entry = manifest["entry"].rpartition(":")[0]
    if entry not in (*manifest[CODE], *manifest[FILES]):
        raise DamagedData(f"code bundle {code['digest'][:12]} has no model", "Run: tondo apply")
    changed = (entry,) if code["dirty"] else ()
    checkout = Checkout(code["commit"], changed, code["digest"])
    folder = bundle / f"project-{project}-{code['commit']}-{len(changed)}".replace("/", "_")
    if not folder.exists():
        with TemporaryDirectory(prefix=".new-", dir=bundle) as temporary:
            new_folder = Path(temporary, "project")
            for part in filter(Path.exists, (bundle / CODE, bundle / FILES)):
                shutil.copytree(part, new_folder, copy_function=_link, dirs_exist_ok=True)
            document = {"apiVersion": API_VERSION, "kind": "Project", "metadata": {"name": project}}
            (new_folder / PROJECT_FILE).unlink(missing_ok=True)
            (new_folder / PROJECT_FILE).write_text(yaml.safe_dump(document))
            save_checkout(new_folder, checkout)
            with suppress(OSError):  # another process was faster
                new_folder.rename(folder)
    return folder / str(entry)


def is_stored_code(file: Path) -> bool:
    """Whether a model file is in a project that ``stored_model_file`` made, or in a copy of it."""
    return any((checkout := saved_checkout(each)) and checkout.bundle for each in file.parents)


def _link(source: str, target: str) -> None:
    """With a hard link, the cache notices a write to the file, and unpacks the bundle again."""
    try:
        os.link(source, target)
    except OSError:
        shutil.copy2(source, target)
