"""Finds where applying a part of a project leaves the catalog different from its files."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from tondo.app.catalog.changes import MEANING
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.results import ChangeSet
from tondo.app.catalog.visibility import Visibility
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.projects.apply.results import ProjectDiff
from tondo.features.findings import Finding
from tondo.features.findings.results import read_findings, set_findings


def leftover_warnings(
    platform: MetadataStores, resources: Sequence[Resource], exclude: Collection[str]
) -> Iterator[Finding]:
    """Yields a warning per file with removed resources, skipping the projects in ``exclude``."""
    files = {_file_id(r): r.origin for r in resources if r.origin and r.project not in exclude}
    if not files:
        return
    with platform.catalog() as catalog:
        current_resources = catalog.resources()
    addresses = {resource.address for resource in resources}
    leftovers: dict[str, list[Resource]] = defaultdict(list)
    for resource in filter(
        Visibility(platform.identity, current_resources).is_visible, current_resources
    ):
        if resource.address not in addresses and (file := files.get(_file_id(resource))):
            leftovers[file].append(resource)
    for file, removed_resources in leftovers.items():
        names = ", ".join(resource.address for resource in removed_resources)
        hint = "Apply the project's folder" if removed_resources[0].project else "Use tondo delete"
        yield Finding(
            "not-applied",
            f"{file} no longer defines {names}, but applying a single file deletes nothing",
            f"{hint} to remove resources.",
            subject=Path(file).name,
        )


def with_object_warnings[Changes: (ChangeSet, ProjectDiff)](
    changes: Changes, resources: Sequence[Resource]
) -> Changes:
    """For resources that were passed as objects: warns if they override a project's files.

    Objects keep the applied origin, but say nothing about the rest of that file.
    """
    changed = {(c["kind"], c["name"]) for c in changes["changes"] if c["action"] == MEANING}
    findings = [each for each in read_findings(changes) if each.code != "not-applied"]
    for file in dict.fromkeys(r.origin for r in resources if (r.kind, r.name) in changed):
        if file:
            message = f"this change is not in {file}, so applying that file will undo it"
            hint = "Make the same change there."
            findings.append(Finding("unapplied-features", message, hint, Path(file).name))
    return set_findings(changes, findings)


def _file_id(resource: Resource) -> tuple[str, ...]:
    """Returns an ID for a resource's source file that is stable across project checkouts."""
    path = Path(resource.origin)
    if not resource.project:
        return path.parts
    model_folder = path.parent.name if path.parent.parent.name == "models" else ""
    return resource.project, model_folder, path.name
