"""The Python API for planning and applying projects."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tondo.app.catalog.kinds import KINDS
from tondo.app.client.arguments import (
    WrongType,
    flatten,
    is_definition,
    is_model,
    project_paths,
)
from tondo.app.client.calls import Client
from tondo.app.client.display import as_result
from tondo.app.client.summarized import as_plan
from tondo.app.errors import DefinitionError
from tondo.features.findings import Finding
from tondo.features.findings.reporting import raise_errors
from tondo.features.findings.results import read_findings, set_findings, with_findings
from tondo.features.findings.severities import with_local_severities
from tondo.features.values.naming import short_name

if TYPE_CHECKING:
    from tondo.app.catalog.results import (
        ChangeSet,
    )
    from tondo.app.projects.apply.results import ProjectDiff, WrittenProject
    from tondo.features.definitions.views import Definition
    from tondo.training.canvas import CanvasModel


@dataclass(frozen=True, slots=True)
class PendingChange:
    """A planned change that can be reviewed before it is applied."""

    planned: ChangeSet
    _apply: Callable[[int, str], ChangeSet]

    @property
    def is_empty(self) -> bool:
        """Whether the plan contains no changes."""
        return all(change["action"] == "unchanged" for change in self.planned["changes"])

    def apply(self, planned_at: int | None = None, reason: str = "") -> ChangeSet:
        """Applies the plan. Raises Conflict if the same resources changed since planning.

        Args:
            planned_at: The position of an earlier plan, to detect conflicts since that plan.
            reason: The reason to record with the change.
        """
        raise_errors(read_findings(self.planned), "nothing was applied")
        position = self.planned["position"]
        return self._apply(position if planned_at is None else min(position, planned_at), reason)


class ProjectMethods(Client):
    """Plan, apply and undo methods of ``Store``."""

    def plan(self, *paths: str | Path | Definition | CanvasModel) -> ChangeSet:
        """Returns the changes that applying these projects, files or objects would make."""
        body, warnings = self._build_apply_request(paths)
        return as_plan(_with_warnings(self._plan(body), warnings, paths))

    def diff(self, *paths: str | Path | Definition | CanvasModel) -> ProjectDiff:
        """Compares projects, files or objects with the applied resources, field by field."""
        body, warnings = self._build_apply_request(paths)
        return as_plan(_with_warnings(self._diff(body), warnings, paths))

    def apply(self, *paths: str | Path | Definition | CanvasModel, reason: str = "") -> ChangeSet:
        """Applies definitions and resources, and returns the changes.

        Args:
            *paths: Project directories, or their Python or YAML files. Or definitions and models,
                which are applied with all that they contain, and delete nothing.
            reason: The reason to record with the change.
        """
        change = self.change(*paths)
        changes = change.planned if change.is_empty else change.apply(reason=reason)
        return as_plan(changes, is_applied=True)

    def change(self, *paths: str | Path | Definition | CanvasModel) -> PendingChange:
        """Plans changes from projects, files or objects. Call ``apply()`` on the result."""
        folder_names = " ".join(path.resolve().name for path in _paths(paths))
        with self._transport.audit_failure("Platform", "resources", "apply", folder_names):
            body, warnings = self._build_apply_request(paths)
            change_set = self._plan(body)

        def apply(position: int, reason: str) -> ChangeSet:
            request = {**body, "plannedAt": position, "reason": reason}
            self._transport.upload_model_code(body["resources"], change_set)
            return _with_warnings(self._apply(request), warnings, paths)

        return PendingChange(_with_warnings(change_set, warnings, paths), apply)

    def write_project(
        self, folder: str | Path, *objects: Definition | CanvasModel, overwrite: bool = False
    ) -> WrittenProject:
        """Writes models and definitions as a project, ready for review and ``tondo deploy``.

        Args:
            folder: The project's directory.
            *objects: Models, and any definitions that they name instead of containing.
            overwrite: Replace files that differ, instead of raising Conflict.
        """
        from tondo.app.projects.apply.service.writing import project_files
        from tondo.training.writing.folder import write_files

        items = flatten(objects)
        if not items or not all(map(_is_object, items)):
            raise WrongType(
                "a project is written from models and definitions",
                "Pass the object that you trained: store.write_project(folder, model)",
            )
        project = self._load_objects(items).project
        files = project_files(project, items)
        write_files(Path(folder), files, overwrite=overwrite)
        result: WrittenProject = {
            "project": project,
            "folder": str(folder),
            "files": [*files],
            "findings": [],
        }
        return as_result(with_findings(result, self._omission_warnings(Path(folder))))

    def _omission_warnings(self, folder: Path) -> list[Finding]:
        """Warns if the folder lacks parts of its project, which applying it would delete."""
        try:
            body = self._build_apply_request([folder])[0]
            changes = self._plan(body)["changes"]
        except DefinitionError as error:
            problem = f"{folder} cannot be applied as it is: {error.what}"
        else:
            deleted = [f"{c['kind']}/{c['name']}" for c in changes if c["action"] == "delete"]
            if not deleted:
                return []
            problem = f"applying or deploying {folder} would delete {', '.join(deleted)}"
        hint = "Pass the project's other definitions too, or copy the new code into its files."
        return [Finding("not-applied", problem, hint, subject=str(folder))]

    def _build_apply_request(self, paths: Sequence[object]) -> tuple[dict[str, Any], list[Finding]]:
        """Loads ``paths`` and returns the request body and any warnings about the files."""
        if objects := [*filter(_is_object, flatten(paths))]:
            if _paths(paths):
                raise WrongType("files and objects cannot be applied together", "Use two calls.")
            loaded = self._load_objects(objects)
            resources = loaded.resources
            if models := [*filter(is_model, objects)]:
                from tondo.app.projects.apply.service.model_objects import with_written_code

                resources = [*with_written_code(resources, models)]
            documents = self._transport.encode_resources(resources)
            return {"resources": documents, "updateDependents": True}, loaded.warnings
        resources, full_projects, warnings = self._load(_paths(paths))
        return {
            "resources": self._transport.encode_resources(resources),
            "whole": full_projects,
        }, warnings


def _is_object(value: object) -> bool:
    return is_definition(value) or is_model(value)


def _paths(arguments: Sequence[object]) -> list[Path]:
    return project_paths(each for each in flatten(arguments) if not _is_object(each))


def _with_warnings[Changes: ("ChangeSet", "ProjectDiff")](
    changes: Changes, warnings: Sequence[Finding], paths: Sequence[object]
) -> Changes:
    """Adds the warnings about the files. Severities come from the files too, applied or not.

    A proof about something that is already applied only warns.
    """
    changed = [change for change in changes["changes"] if change["action"] != "unchanged"]
    findings = read_findings(changes)
    for each in warnings:
        kind, _, name = each.subject.partition("/")
        is_new = any(
            kind not in KINDS or (c["kind"], short_name(c["name"])) == (kind, short_name(name))
            for c in changed
        )
        findings.append(each if is_new else each.as_warning())
    for path in _paths(paths):
        findings = with_local_severities(findings, path)
    return set_findings(changes, findings)
