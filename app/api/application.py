"""The control API as an ASGI application, mounted under ``/api``."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from functools import cache, cached_property
from importlib.metadata import version
from typing import Any

from fastapi import APIRouter, FastAPI
from fastapi.exceptions import RequestValidationError
from starlette.exceptions import HTTPException
from starlette.routing import BaseRoute

from tondo.app.api import administration, files, metrics, ray_jobs
from tondo.app.api.agents.routes import routes as agent_routes
from tondo.app.api.auth_middleware import AuthMiddleware
from tondo.app.api.callers import Callers
from tondo.app.api.console import actions, observation_pages, pages
from tondo.app.api.console.rendering import CONSOLE_PATH
from tondo.app.api.console.sessions import SessionStore
from tondo.app.api.openapi import declare_error_responses, with_result_schemas
from tondo.app.api.problems import API_PREFIX, handle_request_error
from tondo.app.api.recent_metrics import RecentMetrics
from tondo.app.api.refusals import Refusals
from tondo.app.api.registry import all_operations
from tondo.app.api.routing import RouteGroup
from tondo.app.catalog.store import Catalog
from tondo.app.data.discovery.routes import routes as discovery_routes
from tondo.app.data.streams.routes import routes as stream_routes
from tondo.app.errors import TondoError
from tondo.app.governance.audit.routes import routes as audit_routes
from tondo.app.governance.erasure.routes import routes as erasure_routes
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.diagnostics import load_metric_descriptions
from tondo.app.monitoring.quality.routes import routes as monitoring_routes
from tondo.app.projects.user_code.routes import routes as code_routes
from tondo.app.serving.followers.routes import routes as follower_routes

_PUBLIC_PAGES = (f"{CONSOLE_PATH}/{page}" for page in ("enter", "live.js", "sign-in"))
PUBLIC_PATHS = frozenset({f"{API_PREFIX}/v1/sign-on", *_PUBLIC_PAGES})
"""Paths that do not require authentication."""


def _operation_routes() -> list[RouteGroup]:
    groups: dict[str, RouteGroup] = {}
    for area, operation in all_operations():
        groups.setdefault(area.tag, RouteGroup(area.tag)).add_operation(operation)
    return list(groups.values())


ROUTE_GROUPS = (
    *_operation_routes(),
    discovery_routes,
    files.routes,
    code_routes,
    metrics.routes,
    stream_routes,
    monitoring_routes,
    erasure_routes,
    follower_routes,
    administration.routes,
    audit_routes,
    agent_routes,
)
"""All routes, in the order of the OpenAPI document."""
_V1_PREFIX = f"{API_PREFIX}/v1"
_MOUNTS = (*((_V1_PREFIX, group) for group in ROUTE_GROUPS), (API_PREFIX, ray_jobs.routes))
ALL_MOUNTS = (
    *_MOUNTS,
    *((CONSOLE_PATH, each.routes) for each in (pages, observation_pages, actions)),
)
"""Every group of routes with its prefix, including the console's, which OpenAPI omits."""


@dataclass(frozen=True, slots=True)
class CachedCatalogPlatform(Platform):
    """A platform that keeps its catalog open, so unchanged resources are decoded only once."""

    _open: list[Catalog] = field(default_factory=list, compare=False, repr=False)

    @contextmanager
    def catalog(self) -> Iterator[Catalog]:
        """Yields a read-only catalog. Another process may write to it concurrently."""
        database = self.database(self.home.catalog)
        if not self._open and database.exists():
            self._open.append(Catalog(database, self.clock, read_only=True))
        if self._open:
            yield self._open[0]
            return
        with Platform.catalog(self) as catalog:
            yield catalog


class _ControlApi(FastAPI):
    """A FastAPI application that builds result schemas lazily, for faster startup."""

    def openapi(self) -> dict[str, Any]:
        return self._openapi_document

    @cached_property
    def _openapi_document(self) -> dict[str, Any]:
        response_types = {
            (method, prefix + path): result
            for prefix, group in _MOUNTS
            for (method, path), result in group.results.items()
        }
        background_result_types = {
            (operation.method, _V1_PREFIX + operation.path): operation.signature.return_annotation
            for _, operation in all_operations()
            if operation.is_long_running
        }
        document = with_result_schemas(super().openapi(), response_types, background_result_types)
        declare_error_responses(document)
        return document


@asynccontextmanager
async def _lifespan(app: FastAPI) -> AsyncIterator[None]:
    yield
    app.state.refusals.write()


@cache
def _routes() -> tuple[BaseRoute, ...]:
    """Returns all routes. They have no state, and FastAPI takes a second to prepare them."""
    router = APIRouter()
    for prefix, group in ALL_MOUNTS:
        router.include_router(group, prefix=prefix, include_in_schema=prefix != CONSOLE_PATH)
    return tuple(router.routes)


def build_app(platform: Platform) -> FastAPI:
    """Builds the control API application for an installation."""
    platform = CachedCatalogPlatform(platform.settings, platform.clock)
    app = _ControlApi(
        title="Tondo",
        version=version("tondo"),
        description="The control API: features, models, deployments and access control.",
        openapi_url=None,  # served by an authenticated route instead
        docs_url=None,
        redoc_url=None,
        lifespan=_lifespan,
    )
    app.state.platform = platform
    app.router.routes.extend(_routes())
    for error_type in (TondoError, RequestValidationError, HTTPException, Exception):
        app.add_exception_handler(error_type, handle_request_error)
    labels_by_metric = {
        n: spec["by"] for group in load_metric_descriptions().values() for n, spec in group.items()
    }
    app.state.metrics = RecentMetrics(labels_by_metric)
    app.state.callers, app.state.sessions = Callers(platform), SessionStore(platform.clock)
    app.state.refusals = Refusals(platform)
    app.add_middleware(
        AuthMiddleware,
        callers=app.state.callers,
        sessions=app.state.sessions,
        error_handler=handle_request_error,
        public_paths=PUBLIC_PATHS,
    )
    return app
