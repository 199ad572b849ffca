"""Filters lake tables and training sets by the caller's project permissions."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from pathlib import Path

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.chains import prediction_log_projects
from tondo.app.catalog.resources import DEFINITIONS, Resource
from tondo.app.catalog.row_origins import CREATOR_PREFIX, creator_projects, read_origins
from tondo.app.data.features.service.retrieval import find_set
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.installation.table_owners import TABLE_PROJECT_KEY
from tondo.app.operations.change_permissions import ChangePermissions
from tondo.app.operations.data_access import DataAccess
from tondo.app.operations.permissions import scope_to_caller
from tondo.app.operations.project_lookup import projects_by_family
from tondo.features.definitions.sources import DEAD_LETTERS_SUFFIX
from tondo.features.offline.training_set import TrainingSet, list_training_sets
from tondo.features.values.naming import declared_table
from tondo.serving.prediction_logs.buffer import base_table_name, table_name
from tondo.training.package.manifest import parse_stored_plan


def table_filter(platform: MetadataAndLake, caller: Identity) -> Callable[[str], bool]:
    """Returns a predicate for whether a table belongs to one of the caller's projects."""
    if caller.may(Role.VIEWER, ALL_PROJECTS):
        return lambda table: True
    with platform.catalog() as catalog:
        resources = catalog.resources("Chain", "ModelFamily", "Source")
    sources = (resource for resource in resources if resource.kind == "Source")
    definitions = [
        resource.spec["definition"]
        for resource in sources
        if caller.may(Role.VIEWER, resource.project)
    ]
    tables = {source["table"] for source in definitions if source.get("at") is None}
    visibility_by_log = defaultdict[str, list[bool]](
        list
    )  # different names can map to the same table
    for name, project in prediction_log_projects(resources).items():
        visibility_by_log[table_name(name)].append(caller.may(Role.VIEWER, project))
    visible_logs = {
        table for table, visibility_flags in visibility_by_log.items() if all(visibility_flags)
    }
    lake = platform.lake() if platform.has_lake else None
    undeclared_tables = set(() if lake is None else lake.tables()) - _declared_tables(resources)

    def is_visible(table: str) -> bool:
        if (
            declared_table(table).removesuffix(DEAD_LETTERS_SUFFIX) in tables
            or base_table_name(table) in visible_logs
        ):
            return True
        if (
            lake is None
            or table not in undeclared_tables
            or base_table_name(table) in visibility_by_log
        ):
            return False
        writer_project = lake.describe(table).summary.get(
            TABLE_PROJECT_KEY, ""
        )  # set by batch prediction
        return bool(writer_project) and caller.may(Role.VIEWER, writer_project)

    return is_visible


def _declared_tables(resources: Iterable[Resource]) -> set[str]:
    """Returns every source's table and dead-letter table."""
    tables = (
        resource.spec["definition"]["table"] for resource in resources if resource.kind == "Source"
    )
    return {table + suffix for table in tables for suffix in ("", DEAD_LETTERS_SUFFIX)}


def record_training_set_creator(platform: Platform, caller: Identity, set_id: str) -> None:
    """Records the caller's current project as a creator of a training set."""
    project = scope_to_caller(platform, caller).project
    with platform.catalog() as catalog:
        project_exists = catalog.find("Project", project) is not None
    if project_exists and caller.may(Role.DEVELOPER, project):
        (platform.home.training_sets / set_id / f"{CREATOR_PREFIX}{project}").touch()


def visible_training_sets(platform: MetadataAndLake, caller: Identity) -> list[TrainingSet]:
    """Lists the training sets that the caller can access, newest first.

    A training set contains its creator's rows and labels. The caller therefore needs access to a
    project that created it or trained on it, as well as read access to its features and
    to the tables of its rows and labels.
    """
    all_sets = list_training_sets(platform.home.training_sets)
    if caller.may(Role.VIEWER, ALL_PROJECTS):
        return all_sets
    with platform.catalog() as catalog:
        resources = catalog.resources(*DEFINITIONS, "Project")
    permissions, projects_by_set = ChangePermissions(resources), _projects_by_training_set(platform)
    rights = DataAccess(platform, caller).rights

    def is_visible(training_set: TrainingSet) -> bool:
        views = [
            f"FeatureView/{view_plan['view']['name']}" for view_plan in training_set.plan["views"]
        ]
        projects = creator_projects(Path(training_set.folder)) | projects_by_set[
            training_set.id
        ] or _infer_owner(permissions, resources, training_set, views)
        if not any(caller.may(Role.VIEWER, project) for project in projects):
            return False
        tables = {origin.table for origin in read_origins(Path(training_set.folder))} - {""}
        plan = parse_stored_plan(training_set.plan)
        return rights.can_read_plan(plan) and all(map(rights.can_read_table, tables))

    return list(filter(is_visible, all_sets))


def get_visible_training_set(
    platform: MetadataAndLake, caller: Identity, set_id: str
) -> TrainingSet:
    """Finds a training set visible to the caller by id prefix. Raises NotFound or BadInput."""
    if caller.may(Role.VIEWER, ALL_PROJECTS):
        return find_set(platform.home, set_id)
    matches = [
        training_set
        for training_set in visible_training_sets(platform, caller)
        if set_id and training_set.id.startswith(set_id)
    ]
    if len(matches) > 1:
        message = f"{len(matches)} training set IDs start with {set_id}"
        raise BadInput(message, "Use a longer prefix.")
    if not matches:
        raise NotFound(f"training set {set_id!r} not found", "List them: tondo sets list")
    return matches[0]


def _projects_by_training_set(platform: MetadataStores) -> defaultdict[str, set[str]]:
    """Maps each training set to the projects that trained a model on it."""
    family_projects, projects = projects_by_family(platform), defaultdict[str, set[str]](set)
    with platform.gallery() as gallery:
        for version in gallery.list():
            if not version.lineage.origin:  # an imported file can name any training set
                projects[version.lineage.training_set].add(family_projects.get(version.family, ""))
    return projects


def _infer_owner(
    permissions: ChangePermissions,
    resources: Collection[Resource],
    training_set: TrainingSet,
    views: Sequence[str],
) -> set[str]:
    """Infers the owner of a training set that has no recorded creator.

    If exactly one project can read its features, returns a set containing that project. Otherwise,
    returns an empty set.
    """
    service = f"FeatureService/{training_set.service}"
    addresses = [service] if any(resource.address == service for resource in resources) else views
    projects = {project for _, project in permissions.reading(addresses)}
    return projects if len(projects) == 1 else set()
