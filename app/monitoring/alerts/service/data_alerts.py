"""Alerts for stale sources and training-serving skew."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from tondo.app.catalog.served_models import project_specs, served_models, services_by_family
from tondo.app.catalog.specs import Slo
from tondo.app.check_failures import Unknown, to_inconclusive_check
from tondo.app.errors import DefinitionError, NotFound
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.monitoring.alerts.policy.findings import Alert, Finding
from tondo.app.monitoring.quality import check_freshness, count_failed_attempts, latest_check
from tondo.features.definitions.library import resolve
from tondo.features.definitions.sources import Source
from tondo.features.durations import duration

_DEFAULT_FRESHNESS = Slo().freshness


def skew_alerts(platform: MetadataStores) -> Iterator[Finding]:
    """Yields an alert for each feature service whose served and recomputed values differ."""
    with platform.catalog() as catalog:
        services = catalog.resources("FeatureService")
        family_services = services_by_family(catalog.resources("ModelFamily"))
        deployed_services = {
            family_services.get(deployment.spec["family"])
            for deployment in catalog.resources("Deployment")
        }
    for service in services:
        try:
            result = latest_check(platform.home, service.name)
            failures = (
                count_failed_attempts(platform.home, service.name)
                if service.name in deployed_services
                else 0
            )
        except Exception as error:
            yield to_inconclusive_check(error, service.address)
            continue
        if failures > 1:  # one may have been interrupted by a restart
            yield Unknown(service.address, "the daily check keeps exiting without a result")
        if result is not None and result["mismatches"]:
            text = f"{result['mismatches']:,} of {result['values']:,} served features were wrong"
            text = ": ".join([text, *result.get("causes", ())[:1]])
            yield Alert(service.address, "skew", text, f"Run: tondo features check {service.name}")
        elif result is not None and "unchecked" in result:
            columns = ", ".join(result["unchecked"])
            yield Unknown(service.address, f"a Python function could not run for {columns}")
        elif result is not None and not result["values"]:
            yield Unknown(service.address)


def staleness_alerts(platform: MetadataAndLake) -> Iterator[Finding]:
    """Yields an alert for each stale source that a deployed model depends on.

    Batch sources are checked only if the project sets a freshness SLO.
    """
    freshness_slos = _freshness_slos(platform)
    if not freshness_slos:
        return
    with platform.catalog() as catalog:
        source_projects = {
            resource.name: resource.project for resource in catalog.resources("Source")
        }
    lake, now = platform.lake(), platform.clock.now()
    tables = frozenset(lake.tables())
    for source, max_age, project in freshness_slos:
        address, has_table = (
            f"Source/{source.name}",
            source.at is not None or source.table in tables,
        )
        try:
            if has_table and not check_freshness(lake, [source], now, max_age)[0].stale:
                continue
        except Exception as error:
            yield to_inconclusive_check(error, address)
            continue
        # The owner of a shared source may have no access to the project that reads it.
        is_same_project = project == source_projects.get(source.name)
        consumer = project if is_same_project else "a downstream project"
        text = f"no events for more than {duration(max_age)} (freshness SLO of {consumer})"
        command = f"slo {project}".strip() if is_same_project else f"describe {address}"
        yield Alert(address, "stale", text, f"Run: tondo {command}")


def _freshness_slos(platform: MetadataAndLake) -> list[tuple[Source, int, str]]:
    """Returns each monitored source, its strictest freshness SLO (µs), and that SLO's project."""
    with platform.catalog() as catalog:
        resources = catalog.resources("Deployment", "Project")
        services = services_by_family(catalog.resources("ModelFamily"))
    projects = project_specs(resources)
    consumers = {
        (
            projects[deployment.project].slo.freshness,
            deployment.project,
            services.get(deployment.spec["family"], ""),
        )
        for deployment in served_models(resources).values()
    }
    if not consumers:
        return []
    library, strictest_slos = platform.library(), dict[str, tuple[Source, int, str]]()
    for max_age, project, service in sorted(consumers):
        with suppress(DefinitionError, NotFound):  # it cannot be planned yet, so nothing reads it
            for source in (view.view.source for view in resolve(library, service).views):
                if source.stream or max_age != _DEFAULT_FRESHNESS:
                    strictest_slos.setdefault(source.name, (source, max_age, project))
    return list(strictest_slos.values())
