"""Limits prompts to the rights of their projects, when they are stored and when they are called."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Iterable, Iterator

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.data_rights import DataRights
from tondo.app.catalog.dependents import direct_dependencies
from tondo.app.catalog.namespaces import strip_project_prefix
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.store import Catalog
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.operations.data_access import DataAccess
from tondo.app.serving.llm.service.prompt_features import AdapterServices, pinned_service
from tondo.features.definitions.plan import ServicePlan
from tondo.genai_gateway.prompts.calling import closed_model_error, closed_service_error
from tondo.genai_gateway.prompts.readers import (
    ServiceAccess,
    ServiceReaders,
    write_service_readers,
)
from tondo.genai_gateway.prompts.template import PromptTemplate
from tondo.genai_gateway.upstreams.routing import Route
from tondo.training.gallery import Gallery

_OUTSIDER = Identity("a key without a project", {})


def check_prompt_rights(
    catalog: Catalog, author: Identity, template: PromptTemplate, route: Route | None
) -> None:
    """Raises the gateway's Forbidden if a project's prompt names what is closed to the project.

    ``route`` is the prompt's model, if the gateway knows it yet.
    """
    project = template.project
    if route is not None:
        is_open = route.is_open_to(project)
    else:
        hosted = (catalog.find(kind, template.model) for kind in ("Adapter", "LanguageModel"))
        is_open = all(each.resource.project in ("", project) for each in hosted if each)
    if not is_open:
        raise closed_model_error(template.name, template.model, project)
    if template.lookup is not None:
        service, readers = template.lookup.service, ServiceReaders(_applied_services(catalog))
        # It may be applied later. Only those who see all projects may learn that it is missing.
        is_pending = service not in readers and author.may(Role.VIEWER, ALL_PROJECTS)
        if readers.readable_name(service, project) is None and not is_pending:
            raise closed_service_error(template.name, service, project)


def projects_losing_access(
    catalog: Catalog,
    old: tuple[PromptTemplate, Route | None],
    new: tuple[PromptTemplate, Route | None],
) -> list[str]:
    """Returns the projects that may call version ``old`` of a shared prompt, but not ``new``."""
    if new[0].project:  # it has its project's rights, which are checked anyway
        return []
    readers = ServiceReaders(_applied_services(catalog))

    def may_call(project: str, template: PromptTemplate, route: Route | None) -> bool:
        lookup = template.lookup if template.features else None
        may_read = lookup is None or readers.readable_name(lookup.service, project) is not None
        return may_read and (route is None or route.is_open_to(project))

    projects = [*(each.name for each in catalog.resources("Project")), ""]
    return [
        project or "keys without a project"
        for project in projects
        if may_call(project, *old) and not may_call(project, *new)
    ]


class ReadersPublisher:
    """Tells the gateway's replicas, which have no catalog, who may read each feature service."""

    def __init__(self, platform: Platform, catalog: Catalog, gallery: Gallery) -> None:
        self._platform, self._catalog = platform, catalog
        self._adapters = AdapterServices(catalog, gallery, platform.artifacts())
        self._lock = threading.Lock()  # or a slower thread could publish older rights
        self._inputs: object = None
        self._services: list[ServiceAccess] = []

    def __call__(self) -> None:
        """Brings the file up to date, if the installation has a gateway."""
        files = LlmHome.of(self._platform)
        if not files.config.exists():
            return
        with self._lock:
            revision, plans = self._catalog.revision(), self._adapters.by_project()
            if (revision, plans) != self._inputs:
                self._services = [*_applied_services(self._catalog)]
                self._services += _trained_services(self._platform, plans) if plans else ()
                self._inputs = revision, plans
            write_service_readers(files.service_readers, self._services)


def publish_service_readers(platform: Platform) -> None:
    """Does once what the control loop does in every step, for a gateway that is about to start."""
    with platform.catalog() as catalog, platform.gallery() as gallery:
        ReadersPublisher(platform, catalog, gallery)()


def _applied_services(catalog: Catalog) -> Iterator[ServiceAccess]:
    rights = DataRights.load(catalog, _OUTSIDER)
    projects = [project.name for project in catalog.resources("Project")]
    for service in catalog.resources("FeatureService"):
        own_name = strip_project_prefix(service.project, service.name)
        readers = _find_readers(rights, service, projects)
        yield ServiceAccess(service.name, f"{service.project}/{own_name}", readers)


def _find_readers(outsider: DataRights, service: Resource, projects: list[str]) -> tuple[str, ...]:
    """Returns the projects whose members could look the service up themselves."""
    addresses = service.address, *direct_dependencies(service)
    if all(map(outsider.can_read, addresses)):
        return (ALL_PROJECTS,)
    candidates = projects if outsider.can_refer_to(service.address) else [service.project]
    return tuple(
        project
        for project in filter(None, candidates)
        if all(map(outsider.of_project(project).can_read, addresses))
    )


def _trained_services(
    platform: MetadataAndLake, plans: Iterable[tuple[str, ServicePlan]]
) -> Iterator[ServiceAccess]:
    """A service as a version was trained on it is only for the projects that serve the version."""
    rights, readers = DataAccess(platform, _OUTSIDER).rights, defaultdict[str, set[str]](set)
    for project, plan in plans:
        if project and rights.of_project(project).can_read_plan(plan):
            readers[pinned_service(plan)].add(project)
    return (ServiceAccess(name, readers=(*sorted(readers[name]),)) for name in sorted(readers))
