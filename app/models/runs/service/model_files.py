"""Finds the file that defines a model."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from tondo.app.catalog.names import Names
from tondo.app.catalog.namespaces import TABLE
from tondo.app.catalog.production import without_drafts
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.store import Catalog
from tondo.app.data.features import check_table_is_whole
from tondo.app.errors import NotFound
from tondo.app.installation.cluster import in_ray_job
from tondo.app.installation.current_project import detect_project
from tondo.app.installation.home import Home
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs.service.spine_sources import resolve_spine_sources
from tondo.app.models.runs.service.user_errors import locate_user_errors
from tondo.app.projects.apply import capture_model, find_model, load_model
from tondo.app.projects.user_code import is_stored_code, stored_model_file
from tondo.features.system.project_folders import DEFINITIONS_FILE, find_import_roots
from tondo.training.canvas import CanvasModel
from tondo.training.definition.digests import definition_digests
from tondo.training.provenance import CodeState, code_state


def model_file(platform: MetadataStores, family: str, project: Path | None = None) -> Path:
    """Returns the path of the file that defines a model family.

    Searches ``project`` if given. Otherwise takes the file that was applied, as it is now, or the
    current directory's, or the applied code. Raises NotFound.
    """
    if project is not None:
        return _find_model_file(platform, family, [project.resolve()])
    stored_family = find_family(platform, family)
    origin = Path(stored_family.origin) if stored_family and stored_family.origin else None
    if origin is not None and origin.exists() and not in_ray_job():
        return origin
    project_name = stored_family.project if stored_family else ""
    with platform.catalog() as catalog:
        folders = _search_folders(catalog, project_name)
    has_code = stored_family is not None and "code" in stored_family.spec
    if has_code:  # the folders that its project was once applied from are out of date
        folders = [Path.cwd()] if detect_project(Path.cwd()) in ("", project_name) else []
    try:
        return _find_model_file(platform, family, [folder for folder in folders if folder.is_dir()])
    except NotFound as error:
        if has_code and (file := applied_model_file(platform, family)):
            return file
        if (upload_dir := latest_uploaded_project(platform, family)) is not None:
            return _find_model_file(platform, family, [upload_dir])
        if stored_family and origin is None:
            raise NotFound(
                f"the code for model {family} was not found",
                "Run this in the model's project, or pass the model object to store.train().",
            ) from None
        if origin is None or origin.exists():
            raise error from None
        message = f"the source file for model {family!r} no longer exists: {origin}"
        raise NotFound(
            message, "If the project has moved, apply it again: tondo apply PATH"
        ) from None


def applied_model_file(platform: MetadataStores, family: str) -> Path | None:
    """Returns the model file of exactly the applied code, or None. This runs no code.

    For a family without stored code, it is the file that was applied.
    """
    if (resource := find_family(platform, family)) is None:
        return None
    if code := resource.spec.get("code"):
        return stored_model_file(platform, code, resource.project)
    return Path(resource.origin) if resource.origin and Path(resource.origin).exists() else None


def production_model_file(platform: MetadataStores, family: str) -> Path:
    """Returns the file that schedules, rules and monitors use. Raises NotFound.

    For a family without stored code, finding it may run the project's model files.
    """
    if file := applied_model_file(platform, family):
        return file
    return model_file(platform, family, latest_uploaded_project(platform, family))


def latest_uploaded_project(platform: MetadataStores, family: str) -> Path | None:
    """Returns the family's latest uploaded project; None if the family was applied locally."""
    if (resource := find_family(platform, family)) and resource.origin:
        return None
    with platform.catalog() as catalog, platform.gallery() as gallery:
        versions = without_drafts(catalog, gallery, reversed(gallery.list(family)))
        projects = (uploaded_project(platform.home, each.lineage.run_id) for each in versions)
        return next(filter(None, projects), None)


def uploaded_project(home: Home, run_id: str) -> Path | None:
    """Returns the project uploaded for a run, if any."""
    folder = project_upload_dir(home, run_id)
    return folder if run_id and folder.is_dir() else None


def project_upload_dir(home: Home, run_id: str) -> Path:
    """Returns the directory for a run's uploaded project."""
    return home.training / run_id / "project"


def find_family(platform: MetadataStores, name: str) -> Resource | None:
    """Returns an applied model family, or None."""
    with platform.catalog() as catalog:
        stored_family = catalog.find("ModelFamily", name)
    return stored_family.resource if stored_family else None


def copy_to_run(home: Home, file: Path, run_id: str) -> Path:
    """Copies a model file's project into a run's folder, and returns the file there."""
    project, folder = find_import_roots(file)[1], project_upload_dir(home, run_id)
    if project != folder:
        shutil.copytree(project, folder, copy_function=shutil.copyfile, dirs_exist_ok=True)
    return folder / file.relative_to(project)


def _find_model_file(platform: MetadataStores, family: str, folders: Sequence[Path]) -> Path:
    """Finds a family's model file, also trying the name without its project prefix."""
    with locate_user_errors(*folders):
        try:
            return find_model(family, folders)
        except NotFound:
            short_name, names = family.partition(".")[2], platform.names("ModelFamily")
            for folder in folders if short_name else ():
                if (
                    names.get_or_allocate(detect_project(folder), "ModelFamily", short_name)
                    == family
                ):
                    return find_model(short_name, [folder])
            raise


def _search_folders(catalog: Catalog, project: str) -> list[Path]:
    """Returns the folders to search. Other projects are excluded, because searching runs code."""
    cwd = Path.cwd()
    projects = [
        resource for resource in catalog.resources("Project") if project in ("", resource.name)
    ]
    project_dirs = [Path(resource.origin) for resource in projects if resource.origin]
    example_dirs = sorted(path.parent for path in cwd.glob(f"examples/*/{DEFINITIONS_FILE}"))
    # In a Ray job, the current folder is the uploaded code, which is the code to run.
    return (
        [cwd, *example_dirs, *project_dirs] if in_ray_job() else [*project_dirs, cwd, *example_dirs]
    )


def load_project_model(platform: MetadataAndLake, file: Path) -> CanvasModel:
    """Loads a model and resolves its family, services and table to their stored names."""
    return _with_stored_names(platform, file, _load_model(platform, file))


def load_model_and_code(
    platform: MetadataAndLake, file: Path, drafts: Sequence[Resource] = ()
) -> tuple[CanvasModel, CodeState]:
    """Loads a model as ``load_project_model`` does, with the state of its code for a version."""
    model = _load_model(platform, file)
    captured = capture_model(model, file)
    code = code_state(file.parent, captured.project, captured.files)
    code = replace(code, definition=definition_digests(model, file), described=captured.definition)
    return _with_stored_names(platform, file, model, drafts), code


def _load_model(platform: MetadataStores, file: Path) -> CanvasModel:
    with locate_user_errors(find_import_roots(file)[1]):
        return load_model(file, may_be_stored=_is_stored(platform, file))


def _is_stored(platform: MetadataStores, file: Path) -> bool:
    """Whether a file is stored or uploaded code, or is all that an applied family has of it."""
    if is_stored_code(file) or file.resolve().is_relative_to(platform.home.training.resolve()):
        return True
    with platform.catalog() as catalog:
        families = catalog.resources("ModelFamily")
    origins = (each.origin for each in families if each.origin and "code" not in each.spec)
    return any(Path(origin).resolve() == file.resolve() for origin in origins)


def _with_stored_names(
    platform: MetadataAndLake, file: Path, model: CanvasModel, drafts: Sequence[Resource] = ()
) -> CanvasModel:
    model = replace(model, services=())  # a run finds them by name, with their tables' schemas
    names = platform.names(TABLE, "FeatureService", "ModelFamily")
    folder = find_project_dir(file)
    project = detect_project(folder) or _applied_project(platform, folder, model.family)
    if is_stored := is_stored_code(file):
        model = _with_applied_metadata(platform, model, project)
    spine = resolve_spine_sources(platform, model, project, is_stored=is_stored)
    if spine is not model.spine:
        model = replace(model, spine=spine)
    if isinstance(spine.table, str):
        table = names.resolve_reference(TABLE, spine.table, project) if project else spine.table
        check_table_is_whole(platform, table, "Pass the source itself to Spine().")
        spine = replace(spine, table=table)
    if not project:
        return model
    service, *baselines = (
        Names(drafts).find_stored_name(project, "FeatureService", name)
        or names.resolve_reference("FeatureService", name, project)
        for name in (model.service, *model.baselines)
    )
    return replace(
        model,
        family=names.get_or_allocate(project, "ModelFamily", model.family),
        service=service,
        baselines=tuple(baselines),
        spine=spine,
    )


def _with_applied_metadata(
    platform: MetadataStores, model: CanvasModel, project: str
) -> CanvasModel:
    """A new owner or description is applied without new code."""
    name = platform.names("ModelFamily").get_or_allocate(project, "ModelFamily", model.family)
    if (family := find_family(platform, name)) is None:
        return model
    return replace(model, owner=family.owner, description=family.description)


def _applied_project(platform: MetadataStores, folder: Path, family: str) -> str:
    """Returns the project that a folder without a project file was applied as, or ""."""
    with platform.catalog() as catalog:
        names = [each.name for each in catalog.resources("Project") if each.origin == str(folder)]
        stored_family = catalog.find("ModelFamily", family)
    return next(iter(names), stored_family.resource.project if stored_family else "")


def find_project_dir(file: Path) -> Path:
    """Returns the project directory that contains a model file."""
    return file.parents[2]
