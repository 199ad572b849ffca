"""Routes for signing in, and the OpenAPI document."""

from __future__ import annotations

from fastapi import Request

from tondo.app.access.results import CallerIdentity, SignOnInfo
from tondo.app.access.roles import Role
from tondo.app.access.single_sign_on import sign_on_info
from tondo.app.api.console.rendering import HOME
from tondo.app.api.console.sessions import Sessions
from tondo.app.api.results.platform import ConsoleTicket, OpenApiDocument
from tondo.app.api.routing import Caller, Installed, Routes
from tondo.app.operations.declaring import Scope

routes = Routes("Administration")


@routes.add_public("/sign-on")
def sign_on(platform: Installed) -> SignOnInfo:
    """What ``tondo login`` needs to know; open to everybody."""
    return sign_on_info(platform.settings.sign_on)


@routes.add("GET", "/me", Role.VIEWER, Scope.CHOSEN)
def me(who: Caller) -> CallerIdentity:
    """Who the caller is, with the role in each project; ``*`` stands for all."""
    return {"name": who.name, "roles": {project: role.word for project, role in who.roles.items()}}


@routes.add("POST", "/tickets", Role.VIEWER, Scope.CHOSEN)
def ticket(request: Request) -> ConsoleTicket:
    """A path of the console that opens a session for the caller, once and within a minute."""
    sessions: Sessions = request.app.state.sessions
    made = sessions.ticket(request.headers.get("authorization", ""))
    return {"path": f"{HOME}/enter?ticket={made}"}


@routes.add("GET", "/openapi.json", Role.VIEWER, Scope.CHOSEN)
def openapi(request: Request, who: Caller) -> OpenApiDocument:
    """This API as an OpenAPI document."""
    document: OpenApiDocument = request.app.openapi()
    return document
