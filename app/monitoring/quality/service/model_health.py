"""Collects the data for model health reports."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from tondo.app.catalog.model_versions import find_version
from tondo.app.catalog.production import gate_block_reason
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.served_models import deployed_models, project_specs
from tondo.app.catalog.store import Catalog
from tondo.app.installation.home import Home
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.monitoring.quality.policy.model_health import (
    DeploymentFacts,
    assess_deployment,
    assess_version,
    health_score,
)
from tondo.app.monitoring.quality.results.quality import ModelHealth
from tondo.app.monitoring.quality.service.served_check import latest_check
from tondo.app.monitoring.slo import SLO_WINDOW, SloCounts, SloLedger, budget_usage
from tondo.features.offline.training_set import RECORD_FILE
from tondo.training.gallery import ModelVersion

_KINDS = ("Deployment", "ModelFamily", "Project")


def model_health(platform: MetadataStores, family: str = "") -> list[ModelHealth]:
    """Returns the findings for one family's champion or all champions, least healthy first.

    Raises NotFound for a family without versions.
    """
    now, rows = platform.clock.now(), list[ModelHealth]()
    with platform.catalog() as catalog, platform.gallery() as gallery:
        resources = catalog.reuse(_KINDS, _resources_by_address)
        monitor_phases = defaultdict[str, dict[str, str]](dict)
        for monitor in catalog.list("Monitor"):
            monitor_phases[monitor.resource.spec["family"]][monitor.resource.name] = (
                monitor.status.phase
            )
        facts_by_family = _deployment_facts(platform.home, resources, monitor_phases, now)
        for name in [family] if family else gallery.families():
            version = find_version(gallery, name)
            owner = _find_owner(resources, version)
            record_path = platform.home.training_sets / version.lineage.training_set / RECORD_FILE
            is_rebuildable = bool(version.lineage.training_set) and record_path.exists()
            gate_failure = gate_block_reason(catalog, gallery, version)
            findings = list(assess_version(version, owner, gate_failure, is_rebuildable, now))
            if facts := facts_by_family.get(name):
                findings += assess_deployment(facts, name, version.service, now)
            score = health_score(findings)
            rows.append({"model": version.name, "health": score, "findings": findings})
    return sorted(rows, key=lambda row: (row["health"], row["model"]))


def _resources_by_address(catalog: Catalog) -> Mapping[str, Resource]:
    return {resource.address: resource for resource in catalog.resources(*_KINDS)}


def _find_owner(resources: Mapping[str, Resource], version: ModelVersion) -> str:
    family = resources.get(f"ModelFamily/{version.family}")
    project = resources.get(f"Project/{family.project}") if family else None
    owners = (
        resource.owner or resource.spec.get("owner", "")
        for resource in (family, project)
        if resource
    )
    return version.owner or next(filter(None, owners), "")


def _deployment_facts(
    home: Home,
    resources: Mapping[str, Resource],
    monitor_phases: Mapping[str, dict[str, str]],
    now: int,
) -> dict[str, DeploymentFacts]:
    """Returns each deployment's safeguards and monitoring results, by family."""
    counts = SloLedger(home.levels).recent_counts(SLO_WINDOW, now)
    projects, facts = project_specs(resources.values()), dict[str, DeploymentFacts]()
    for model, (resource, spec) in deployed_models(resources.values()).items():
        project, family = projects[resource.project], resources.get(f"ModelFamily/{spec.family}")
        check = latest_check(home, family.spec["service"] if family else "")
        fallback = spec.fallback
        facts[spec.family] = DeploymentFacts(
            tier=project.tier,
            has_rollout=spec.rollout is not None,
            has_fallback=bool(fallback.model) or fallback.constant is not None,
            monitors=monitor_phases[spec.family],
            checked=(check["at"], check["mismatches"])
            if check and check["values"] and (check["mismatches"] or "unchecked" not in check)
            else None,
            spent=budget_usage(counts.get(model, SloCounts()), project.slo.availability),
        )
    return facts
