"""Plans and applies resources that were loaded from projects."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from tondo.app.catalog.definitions import build_library, extract_views, refresh_nested_definitions
from tondo.app.catalog.dependents import find_dependencies
from tondo.app.catalog.differences import diff_planned_changes
from tondo.app.catalog.history import find_earlier_generation, undo_reason
from tondo.app.catalog.names import assign_stored_names
from tondo.app.catalog.resources import Resource, resource_from_definition
from tondo.app.catalog.results import (
    ChangeSet,
    ResourceChange,
    ResourceDiff,
)
from tondo.app.catalog.visibility import Visibility
from tondo.app.control.client import Control, control
from tondo.app.control.concurrent_changes import plan_against_catalog
from tondo.app.control.service import build_apply_arguments
from tondo.app.control.warnings.units import UnitChecker
from tondo.app.errors import Conflict
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.installation.table_owners import check_new_tables
from tondo.app.projects.apply.results import ProjectDiff
from tondo.app.projects.apply.service.derived_tables import check_derived_tables
from tondo.app.projects.apply.service.feature_order import check_applied_order
from tondo.app.projects.apply.service.history_notes import with_history_notes
from tondo.app.projects.apply.service.leftovers import leftover_warnings
from tondo.app.projects.apply.service.loading.paths import check_against_tables, load_path
from tondo.app.projects.apply.service.references import unknown_reference_warnings
from tondo.app.projects.apply.service.unmatched_names import unmatched_name_warnings
from tondo.app.projects.user_code import (
    applying_code,
    check_resource_code,
    with_code_diffs,
    with_code_notes,
)
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.findings import Finding
from tondo.features.findings.results import read_findings, set_findings, with_findings


@dataclass(frozen=True, slots=True)
class PlannedChange:
    """A planned catalog change. ``why`` is an optional reason to record with it."""

    platform: Platform
    commands: Control
    arguments: Mapping[str, Any]
    resources: Sequence[Resource]
    planned: ChangeSet
    why: str = ""

    @property
    def is_empty(self) -> bool:
        """Whether the plan contains no changes."""
        return all(change["action"] == "unchanged" for change in self.planned["changes"])

    @property
    def changed_resources(self) -> list[Resource]:
        """The resources that the plan creates or updates."""
        actions = {f"{c['kind']}/{c['name']}": c["action"] for c in self.planned["changes"]}
        return [each for each in self.resources if actions.get(each.address) != "unchanged"]

    def fields(self) -> list[ResourceDiff]:
        """Returns a field-level diff for each changed resource."""
        with self.platform.catalog() as catalog:
            current_resources = [stored.resource for stored in catalog.list()]
        diffs = diff_planned_changes(self.planned["changes"], current_resources, self.resources)
        return with_code_diffs(self.platform, self.resources, diffs)

    def apply(self, planned_at: int | None = None, reason: str = "") -> ChangeSet:
        """Updates the catalog and adds new source columns to their tables.

        Raises Conflict if the same resources changed since this plan was created, or since the
        catalog position ``planned_at``.
        """
        position = self.planned["position"]
        if planned_at is not None:
            position = min(position, planned_at)
        full_reason = ": ".join(filter(None, (self.why, reason)))
        metadata = {"actor": whoami(), "planned_at": position, "reason": full_reason}
        try:
            with self._keeping_erasures(), applying_code(self.platform, self.resources):
                result: ChangeSet = self.commands.ask("apply", {**self.arguments, **metadata})
        except Conflict:
            if (revised_change := self._replan_on_name_clash()) is None:
                raise
            return revised_change.apply(position, reason)
        for resource in self.resources:
            source = resource.definition
            if isinstance(source, Source) and source.schema is not None and source.derived is None:
                self.platform.widen_table(source)
        # The control plane's response names resources that may be hidden from this caller, and
        # omits the consequences that planning derived from the lake.
        changes = _with_consequences(result["changes"], self.planned["changes"])
        extra_warnings = () if _has_hidden_projects(self.platform) else read_findings(result)
        result["changes"] = changes
        return set_findings(result, [*read_findings(self.planned), *extra_warnings])

    def _keeping_erasures(self) -> AbstractContextManager[None]:
        from tondo.app.installation.standing_erasures import keeping_erasures  # slow to import

        changes = self.planned["changes"]
        deleted = {f"{c['kind']}/{c['name']}" for c in changes if c["action"] == "delete"}
        return keeping_erasures(self.platform, self.changed_resources, deleted)

    def _replan_on_name_clash(self) -> PlannedChange | None:
        """Returns a new plan if another project has since claimed a resource name, else None.

        This lets two teams apply the same template at the same time.
        """
        with self.platform.catalog() as catalog:
            resources = assign_stored_names(
                self.resources, catalog.resources(), self.platform.identity
            )
        if {each.address for each in resources} == {each.address for each in self.resources}:
            return None
        arguments = {**self.arguments, **build_apply_arguments(resources, self.arguments["whole"])}
        change_set = _plan_change(self.platform, self.commands, resources, arguments)
        return replace(change_set, why=self.why)


@contextmanager
def open_change(
    platform: Platform,
    resources: Sequence[Resource],
    full_projects: Sequence[str],
    lock_holder: str,
) -> Iterator[PlannedChange]:
    """Yields a plan for validated resources. It can be applied inside the ``with`` block."""
    with control(platform, lock_holder) as commands:
        yield _plan_change(
            platform, commands, resources, build_apply_arguments(resources, full_projects)
        )


@contextmanager
def open_undo(
    platform: Platform, kind: str, name: str, generation: int | None, lock_holder: str
) -> Iterator[tuple[int, PlannedChange]]:
    """Yields an earlier generation's number and a plan that restores its spec."""
    with control(platform, lock_holder) as commands:
        with platform.catalog() as catalog:
            target_generation, resource = find_earlier_generation(catalog, kind, name, generation)
            resources = refresh_nested_definitions(
                [resource], [stored.resource for stored in catalog.list()]
            )
        if platform.identity is not None:
            restored_resources = [each for each in resources if each.address == resource.address]
            check_resource_code(platform, platform.identity, restored_resources)
        validate_against_tables(platform, resources)
        arguments = {**build_apply_arguments(resources, []), "is_undo": True}
        change_set = _plan_change(platform, commands, resources, arguments)
        yield (
            target_generation,
            replace(change_set, why=undo_reason(f"generation {target_generation}")),
        )


def _plan_change(
    platform: Platform,
    commands: Control,
    resources: Sequence[Resource],
    arguments: Mapping[str, Any],
) -> PlannedChange:
    full_projects, is_undo = arguments["whole"], arguments.get("is_undo", False)
    # The control plane does not know which projects are hidden from the caller.
    if _has_hidden_projects(platform):
        change_set, _ = _plan_locally(platform, resources, full_projects, is_undo=is_undo)
    else:
        check_applied_order(platform, extract_views(resources))
        change_set = _with_local_warnings(platform, resources, commands.ask("plan", arguments))
        if not is_undo:
            change_set = with_findings(
                change_set, leftover_warnings(platform, resources, full_projects)
            )
    return PlannedChange(platform, commands, arguments, resources, change_set)


def _has_hidden_projects(platform: Installation) -> bool:
    """Checks whether the caller's access is limited to certain projects."""
    return not Visibility(platform.identity, ()).is_complete


def _with_consequences(
    changes: Sequence[ResourceChange], planned_changes: Sequence[ResourceChange]
) -> list[ResourceChange]:
    """Returns the applied changes, annotated with their consequences from the plan."""
    consequences = {(each["kind"], each["name"]): each["consequences"] for each in planned_changes}
    return [{**c, "consequences": consequences.get((c["kind"], c["name"]), [])} for c in changes]


def _with_local_warnings(
    platform: MetadataAndLake, resources: Sequence[Resource], change_set: ChangeSet
) -> ChangeSet:
    """Adds warnings that the control plane cannot compute: unknown names and missing history."""
    warnings = [
        *unknown_reference_warnings(platform, resources),
        *unmatched_name_warnings(platform, resources),
    ]
    change_set = with_code_notes(platform, resources, change_set)
    change_set = with_history_notes(platform, resources, change_set)
    # These come first, because column types can prove what the control plane only suspects.
    typed = _inferred_schema_warnings(platform, resources, change_set)
    return set_findings(change_set, [*typed, *read_findings(change_set), *warnings])


def _inferred_schema_warnings(
    platform: OfflineStores, resources: Sequence[Resource], change_set: ChangeSet
) -> Iterator[Finding]:
    """Yields unit findings for views whose source schema is inferred from a table."""
    changed = {(c["kind"], c["name"]) for c in change_set["changes"] if c["before"] != c["after"]}
    for resource in resources:
        view = resource.definition if resource.kind == "FeatureView" else None
        if isinstance(view, FeatureView) and view.source.is_open:
            library = Library()
            library.add(view)
            typed_view = platform.with_table_schemas(library).view(view.name)
            for each in UnitChecker((), [resource_from_definition(typed_view)]).warnings():
                yield each if (resource.kind, resource.name) in changed else each.as_warning()


def plan_resources(
    platform: Platform, resources: Sequence[Resource], full_projects: Sequence[str]
) -> ChangeSet:
    """Plans an apply. ``full_projects`` lists the projects whose unlisted resources are deleted."""
    return _plan_locally(platform, resources, full_projects)[0]


def diff_resources(
    platform: Platform, resources: Sequence[Resource], full_projects: Sequence[str]
) -> ProjectDiff:
    """Compares ``resources`` with the catalog, field by field."""
    change_set, current_resources = _plan_locally(platform, resources, full_projects)
    changes = diff_planned_changes(change_set["changes"], current_resources, resources)
    result: ProjectDiff = {
        "changes": with_code_diffs(platform, resources, changes),
        "findings": [],
        "position": change_set["position"],
    }
    return with_findings(result, read_findings(change_set))


def _plan_locally(
    platform: Platform,
    resources: Sequence[Resource],
    full_projects: Sequence[str],
    *,
    is_undo: bool = False,
) -> tuple[ChangeSet, Sequence[Resource]]:
    """Returns the plan for ``resources``, and the currently applied resources."""
    check_applied_order(platform, extract_views(resources))
    with platform.catalog() as catalog, platform.gallery() as registry:
        position = catalog.position()
        table_sizes, caller = platform.table_sizes(), platform.identity
        change_set = plan_against_catalog(
            catalog,
            registry,
            resources,
            full_projects,
            table_sizes,
            is_undo=is_undo,
            caller=caller,
        )
        current_resources = [stored.resource for stored in catalog.list()]
    data: ChangeSet = {**change_set.data(), "position": position}
    if not is_undo:
        data = with_findings(data, leftover_warnings(platform, resources, full_projects))
    return _with_local_warnings(platform, resources, data), current_resources


def preview_library(
    platform: MetadataAndLake, path: Path, *, with_dependencies: bool = False
) -> Library:
    """Loads a project's definitions with the names and schemas they would have once applied.

    ``with_dependencies`` adds the applied definitions that they name, such as another project's
    views. Whoever reads their data must check the right to.
    """
    resources = load_path(path, platform.all_view_versions()).resources
    with platform.catalog() as catalog:
        applied = catalog.resources()
        qualified_resources = assign_stored_names(resources, applied)
        if with_dependencies:
            qualified_resources += find_dependencies(qualified_resources, applied)
        library = build_library(qualified_resources, catalog.replaced("FeatureView"))
    return platform.with_table_schemas(library)


def validate_against_tables(platform: Platform, resources: Sequence[Resource]) -> None:
    """Validates resources against the lake's tables. Raises DefinitionError or Conflict."""
    check_new_tables(platform, resources)
    check_derived_tables(platform, resources)
    check_against_tables(resources, platform.with_table_schemas, platform.check_source)
