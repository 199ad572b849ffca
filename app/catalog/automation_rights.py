"""Checks that a rule or schedule needs no more than the rights of its project."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from tondo.app.catalog.data_rights import READ_KINDS, DataRights, project_identity
from tondo.app.catalog.dependents import referenced_resource
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.selecting import is_glob_pattern
from tondo.app.catalog.store import Catalog
from tondo.serving.errors import Forbidden
from tondo.training.gallery import read_reference

_FAMILY_ACTIONS = ("promote", "retrain")
"""They change a model family. The other actions change only what is in the rule's project."""


def check_stored_automation(changed: Iterable[Resource], resources: Collection[Resource]) -> None:
    """Raises Forbidden if a changed rule or schedule needs more than its project's rights."""
    if automation := [
        each for each in changed if each.kind in ("Rule", "Schedule") and each.project
    ]:
        rights = DataRights(project_identity(""), resources)
        for each in automation:
            _check(each, rights.of_project(each.project))


def check_running_automation(catalog: Catalog, automation: Resource, name: str = "") -> None:
    """Raises Forbidden if a rule or schedule needs rights that its project does not have now.

    ``name`` is the model family or monitor that a rule has matched.
    """
    if automation.project:
        resources = catalog.resources(*READ_KINDS)
        _check(automation, DataRights(project_identity(automation.project), resources), name)


def _check(automation: Resource, rights: DataRights, name: str = "") -> None:
    spec = automation.spec
    kind, target = referenced_resource(automation) or ("", "")
    if is_glob_pattern(target := name or target):
        return  # patterns match only within the project, and each match is checked when it occurs
    addresses = [f"{kind}/{target}"]
    upstream = [f"ModelFamily/{read_reference(each)[0]}" for each in spec.get("upstream", ())]
    action = spec["then"] if automation.kind == "Rule" else "refresh"
    if spec.get("predict"):  # which only reads its model
        action = "predict"
    if kind == "Monitor" and action == "retrain" and (monitor := rights.find(addresses[0])):
        addresses.append(f"ModelFamily/{monitor.spec['family']}")
    changes_target = action in ("refresh", *_FAMILY_ACTIONS)
    if changes_target and not all(map(rights.owns, addresses)):
        raise Forbidden(
            f"{automation.address} acts as project {automation.project}, and cannot change "
            "what belongs to another project",
            f"Move the {automation.kind.lower()} to that project.",
        )
    can_read = all(map(rights.can_refer_to, (*addresses, *upstream)))
    if action in ("predict", "refresh", "retrain"):
        can_read &= all(map(rights.can_read, addresses))
        can_read &= kind != "Source" or rights.can_derive(target)
    if not can_read:
        raise unshared_data_error(automation.address, f"project {automation.project}")


def unshared_data_error(subject: str, reader: str) -> Forbidden:
    """Builds the error for something that reads data which ``reader`` may not read.

    It does not name the data or its project, which the reader may not see.
    """
    return Forbidden(
        f"{subject} reads data of another project, which is not shared with {reader}",
        "Ask an owner of that project to list it under shared in its project.yaml.",
    )
