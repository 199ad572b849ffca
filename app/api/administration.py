"""Routes for sign-in, the caller's identity and the OpenAPI document."""

from __future__ import annotations

from fastapi import Request

from tondo.app.access.results import CallerIdentity, SignOnInfo
from tondo.app.access.roles import Role
from tondo.app.access.single_sign_on import sign_on_info
from tondo.app.api.console.rendering import CONSOLE_PATH
from tondo.app.api.console.sessions import SessionStore
from tondo.app.api.results.platform import ConsoleTicket, OpenApiDocument
from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.operations.declaring import Scope

routes = RouteGroup("Administration")


@routes.add_public("/sign-on")
def sign_on(platform: PlatformDep) -> SignOnInfo:
    """Returns the single sign-on settings for ``tondo login``. Requires no authentication."""
    return sign_on_info(platform.settings.sign_on)


@routes.add("GET", "/me", Role.VIEWER, Scope.CHOSEN)
def me(who: Caller) -> CallerIdentity:
    """Returns the caller's name and role in each project; ``*`` means all projects."""
    return {"name": who.name, "roles": {project: role.word for project, role in who.roles.items()}}


@routes.add("POST", "/tickets", Role.VIEWER, Scope.CHOSEN)
def ticket(request: Request) -> ConsoleTicket:
    """Creates a single-use console sign-in link that expires after one minute."""
    sessions: SessionStore = request.app.state.sessions
    ticket_id = sessions.ticket(request.headers.get("authorization", ""))
    return {"path": f"{CONSOLE_PATH}/enter?ticket={ticket_id}"}


@routes.add("GET", "/openapi.json", Role.VIEWER, Scope.CHOSEN)
def openapi(request: Request, who: Caller) -> OpenApiDocument:
    """Returns this API's OpenAPI document."""
    document: OpenApiDocument = request.app.openapi()
    return document
