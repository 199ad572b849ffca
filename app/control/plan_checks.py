"""The checks of a plan that give findings."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from tondo.app.catalog.namespaces import STREAM, TABLE, defined_names
from tondo.app.catalog.resources import Resource
from tondo.app.control.consequences import ImpactAnalyzer
from tondo.app.control.warnings.replaced_sources import retention_warnings, successor_warnings
from tondo.app.control.warnings.units import UnitChecker
from tondo.app.governance.quotas import over_limit_warnings, replica_quota_warnings
from tondo.app.serving.deployments import (
    missing_rollout_warnings,
    short_stage_warnings,
    single_gpu_replica_warnings,
    unused_gpu_warnings,
)
from tondo.features.definitions.mistakes.features import definition_warnings
from tondo.features.findings import Finding
from tondo.features.findings.finding import only_new_proofs, run_checks


@dataclass(frozen=True, slots=True)
class PlannedState:
    """The resources before and after a change.

    Attributes:
        desired: The resources in the request, by address.
        changed: Those among them that differ from the applied ones.
        visible: The resources after the change that are in the caller's projects, and all quotas.
        hidden: The addresses that no message may name.
    """

    old: Sequence[Resource]
    new: Sequence[Resource]
    desired: Mapping[str, Resource]
    changed: Sequence[Resource]
    visible: Sequence[Resource]
    hidden: set[str]
    nonempty_tables: set[str]
    impact: ImpactAnalyzer
    units: UnitChecker


_CHECKS: Sequence[Callable[[PlannedState], Iterable[Finding]]] = (
    lambda plan: successor_warnings(plan.old, plan.new, plan.nonempty_tables),
    lambda plan: retention_warnings(plan.old, plan.new, plan.nonempty_tables),
    lambda plan: plan.impact.warnings(plan.desired),
    lambda plan: missing_rollout_warnings(plan.new, plan.desired),
    lambda plan: short_stage_warnings(plan.visible, plan.desired),
    lambda plan: _duplicate_model_warnings(plan.new, plan.desired, plan.hidden),
    lambda plan: plan.units.warnings(plan.hidden),
    lambda plan: definition_warnings([(r.address, r.definition) for r in plan.desired.values()]),
    lambda plan: unused_gpu_warnings(plan.new, plan.desired),
    lambda plan: single_gpu_replica_warnings(plan.visible, plan.desired),
    lambda plan: replica_quota_warnings(plan.visible),
    lambda plan: over_limit_warnings(plan.visible),
    lambda plan: _shared_storage_warnings(
        plan.changed, [each for each in plan.new if each.address not in plan.hidden]
    ),
)


def check_plan(plan: PlannedState) -> list[Finding]:
    """Returns a plan's findings. A proof that already holds for what is applied only warns."""

    def check_applied() -> list[Finding]:
        applied = {each.address: each for each in plan.old if each.address in plan.desired}
        units = UnitChecker((), plan.old)
        state = replace(plan, new=plan.old, desired=applied, changed=(), units=units)
        return run_checks(_CHECKS, state)

    return only_new_proofs(run_checks(_CHECKS, plan), check_applied)


def _duplicate_model_warnings(
    resources: Sequence[Resource],
    changed_addresses: Collection[str],
    hidden_addresses: Collection[str],
) -> Iterator[Finding]:
    """Yields a warning if a changed deployment serves the same model name as another deployment."""
    addresses_by_model: dict[str, list[str]] = {}
    for deployment in sorted(
        (r for r in resources if r.kind == "Deployment"), key=lambda r: r.name
    ):
        addresses_by_model.setdefault(
            deployment.spec.get("model") or deployment.spec["family"], []
        ).append(deployment.address)
    for model, addresses in addresses_by_model.items():
        if len(addresses) > 1 and any(address in changed_addresses for address in addresses):
            first, *others = (
                "a deployment in another project" if a in hidden_addresses else a for a in addresses
            )
            suffix = f" and {len(others) - 1:,} more" if others[1:] else ""
            yield Finding(
                "duplicate-deployment",
                f"{others[0]}{suffix} will receive no requests: {first} also serves model "
                f"{model} and takes precedence alphabetically",
                "Set a unique spec.model on each deployment, or remove the duplicates.",
                subject=model,
                severity="error",
            )


def _shared_storage_warnings(
    changed_resources: Sequence[Resource], resources: Sequence[Resource]
) -> Iterator[Finding]:
    """Yields warnings for new or changed sources that use another project's table or stream."""
    projects: dict[tuple[str, str], set[str]] = {}
    for source in (each for each in resources if each.kind == "Source" and each.project):
        for namespace, name in defined_names(source):
            projects.setdefault((namespace, name), set()).add(source.project)
    for source in (each for each in changed_resources if each.kind == "Source" and each.project):
        for namespace, name in defined_names(source):
            other_projects = sorted(projects[namespace, name] - {source.project})
            if namespace in (TABLE, STREAM) and other_projects:
                yield Finding(
                    "shared-table",
                    f"{source.address} shares the {namespace} {name} with project "
                    f"{', '.join(other_projects)}: each can read and change the other's rows",
                    f"Rename the {namespace} to avoid this.",
                    subject=source.address,
                )
