"""Finds sources whose events are overdue, and served features that are wrong."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from tondo.app.alerts.policy.findings import Alert, Finding
from tondo.app.catalog.served_models import projects_in, served_models, services_of
from tondo.app.catalog.specs import Slo
from tondo.app.check_failures import Unknown, failure_of
from tondo.app.errors import DefinitionError, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.service.freshness import freshness_of
from tondo.app.monitoring.service.regular_checks import failed_attempts
from tondo.app.monitoring.service.served_check import latest_check
from tondo.features.definitions.library import resolve
from tondo.features.definitions.sources import Source
from tondo.features.durations import duration

_DEFAULT_FRESHNESS = Slo().freshness


def skew_alerts(platform: Platform) -> Iterator[Finding]:
    """An alert for each service whose served features differed from recomputed ones."""
    with platform.catalog() as catalog:
        services = catalog.resources("FeatureService")
        families = services_of(catalog.resources("ModelFamily"))
        deployed = {families.get(each.spec["family"]) for each in catalog.resources("Deployment")}
    for service in services:
        try:
            last = latest_check(platform.home, service.name)
            failures = (
                failed_attempts(platform.home, service.name) if service.name in deployed else 0
            )
        except Exception as error:
            yield failure_of(error, service.address)
            continue
        if failures > 1:  # one may have been interrupted by a restart
            yield Unknown(service.address, "the daily check keeps exiting without a result")
        if last is not None and last["mismatches"]:
            text = f"{last['mismatches']:,} of {last['values']:,} served features were wrong"
            yield Alert(service.address, "skew", text, f"Run: tondo features check {service.name}")
        elif last is not None and not last["values"]:
            yield Unknown(service.address)


def stale_alerts(platform: Platform) -> Iterator[Finding]:
    """An alert for each source that a deployed model reads, and whose events are overdue.

    Batch sources are checked only if the project sets a freshness SLO.
    """
    sources = _freshness_slos(platform)
    if not sources:
        return
    with platform.catalog() as catalog:
        owners = {each.name: each.project for each in catalog.resources("Source")}
    lake, now = platform.lake(), platform.clock.now()
    tables = frozenset(lake.tables())
    for source, allowed, project in sources:
        address, has_table = (
            f"Source/{source.name}",
            source.at is not None or source.table in tables,
        )
        try:
            if has_table and not freshness_of(lake, [source], now, allowed)[0].stale:
                continue
        except Exception as error:
            yield failure_of(error, address)
            continue
        # The owner of a shared source may have no access to the project that reads it.
        is_same_project = project == owners.get(source.name)
        reader = project if is_same_project else "a project that reads it"
        text = f"no events for more than {duration(allowed)} (freshness SLO of {reader})"
        command = f"slo {project}".strip() if is_same_project else f"describe {address}"
        yield Alert(address, "stale", text, f"Run: tondo {command}")


def _freshness_slos(platform: Platform) -> list[tuple[Source, int, str]]:
    """Returns each monitored source, its strictest freshness SLO (µs), and that SLO's project."""
    with platform.catalog() as catalog:
        resources = catalog.resources("Deployment", "Project")
        services = services_of(catalog.resources("ModelFamily"))
    projects = projects_in(resources)
    readers = {
        (projects[each.project].slo.freshness, each.project, services.get(each.spec["family"], ""))
        for each in served_models(resources).values()
    }
    if not readers:
        return []
    library, strictest = platform.library(), dict[str, tuple[Source, int, str]]()
    for allowed, project, service in sorted(readers):
        with suppress(DefinitionError, NotFound):  # it cannot be planned yet, so nothing reads it
            for source in (view.view.source for view in resolve(library, service).views):
                if source.stream or allowed != _DEFAULT_FRESHNESS:
                    strictest.setdefault(source.name, (source, allowed, project))
    return list(strictest.values())
