"""Error responses: problem details for API clients, and error pages for browsers."""

from __future__ import annotations

import logging
from urllib.parse import quote
from uuid import uuid4

from fastapi import Request, Response
from fastapi.exceptions import RequestValidationError
from fastapi.responses import RedirectResponse
from pydantic import ValidationError
from starlette.exceptions import HTTPException

from tondo.app.access.hints import adapt_hint_to_role
from tondo.app.access.roles import ALL_PROJECTS, Role, caller
from tondo.app.api.auth_middleware import MAX_BODY_BYTES
from tondo.app.api.console.rendering import CONSOLE_PATH, render_page
from tondo.app.api.console.sessions import SESSION_COOKIE
from tondo.app.api.refusals import Refusals
from tondo.app.errors import AppError, BadInput, NotFound, TondoError, Unavailable
from tondo.app.installation.audit_log.entries import REFUSED, failure_outcome, failure_reason
from tondo.app.installation.audit_log.record import is_recorded
from tondo.app.operations.permissions import strip_suggestions
from tondo.app.operations.project_lookup import PROJECT_LOOKUPS
from tondo.features.system.boundary import WrappedError
from tondo.serving.errors import TooLarge, Unauthorized, WrongMethod
from tondo.serving.refusals import RejectedRequest
from tondo.serving.web.problem import (
    PROBLEM_JSON,
    build_problem_details,
    error_headers,
    error_message_and_hint,
    error_status,
)

API_PREFIX = "/api"
_log = logging.getLogger("tondo.api")


def handle_request_error(request: Request, error: Exception) -> Response:
    """Converts an error to a problem details response or a console error page."""
    request_id = request.headers.get("x-request-id", "")[:128] or uuid4().hex
    if isinstance(error, WrappedError) and isinstance(error.__cause__, Exception):
        error = error.__cause__  # its details belong in the log, not in the response
    public_error = _translate_error(request, error)
    _audit_failure(request, error, public_error)
    if not isinstance(public_error, TondoError):
        _log.error("request failed", exc_info=error, extra={"request_id": request_id})
        identity = caller.get()
        if identity is None or not identity.may(
            Role.OPERATOR, ALL_PROJECTS
        ):  # only operators can read logs
            hint = f"Ask an operator to look up the request id {request_id} in the log."
            public_error = TondoError(error_message_and_hint(public_error)[0], hint)
    if request.url.path.startswith(CONSOLE_PATH):
        return _error_page(public_error, request, request_id)
    status, body = build_problem_details(public_error, request_id)
    headers = {name.decode(): value.decode() for name, value in error_headers(public_error)}
    headers["x-request-id"] = request_id
    return Response(body, status, headers, media_type=PROBLEM_JSON.decode())


def _audit_failure(request: Request, error: Exception, public_error: Exception) -> None:
    """Records a denied request or a failed change, unless it is already in the audit log."""
    is_denied = failure_outcome(error) == REFUSED or _is_possible_denial(request, error)
    if is_recorded(error) or not (is_denied or _is_write_request(request)):
        return
    refusal_buffer: Refusals = request.app.state.refusals
    path, identity = request.scope["path"], caller.get()
    interface = "console" if path.startswith(CONSOLE_PATH) else "API"
    if identity is not None:
        actor = identity.name
    else:
        session_authorization = request.app.state.sessions.authorization(
            request.cookies.get(SESSION_COOKIE, "")
        )
        authorization = request.headers.get("authorization") or session_authorization
        is_page_view = interface == "console" and request.method == "GET"
        if is_page_view and not authorization and isinstance(error, Unauthorized):
            return  # a redirect to the sign-in page is not a denial
        actor = refusal_buffer.unauthenticated_actor(authorization)
    summary = f"{request.method}: {error_status(public_error)[1]}"
    refusal_buffer.add(
        RejectedRequest(actor, interface, path, summary, failure_reason(public_error), is_denied)
    )


def _is_possible_denial(request: Request, error: Exception) -> bool:
    """Checks whether a 404 response may be masking a permission error.

    Some routes do their own access checks and report other projects' resources as not found.
    """
    subject_parameters = PROJECT_LOOKUPS.keys() & request.path_params.keys()
    return isinstance(error, NotFound) and not subject_parameters and not _can_view_all_projects()


def _is_write_request(request: Request) -> bool:
    endpoint = request.scope.get("endpoint")
    is_read = request.method in ("GET", "HEAD")
    return endpoint is not None and not is_read and getattr(endpoint, "changes", True)


def _error_page(error: Exception, request: Request, request_id: str) -> Response:
    """Renders an error page, or redirects unauthenticated users to the sign-in page."""
    if isinstance(error, Unauthorized) and request.method == "GET":
        next_path = quote(f"{request.url.path}?{request.url.query}".rstrip("?"))
        return RedirectResponse(f"{CONSOLE_PATH}/sign-in?next={next_path}", 303)
    (status, title), (detail, hint) = error_status(error), error_message_and_hint(error)
    context = {"title": title, "detail": detail, "hint": hint}
    return render_page("problem", caller.get(), status, **context, request=request_id)


def _translate_error(request: Request, error: Exception) -> Exception:
    """Translates framework errors to Tondo errors."""
    if isinstance(error, RequestValidationError):
        return _validation_error(error)
    if isinstance(error, HTTPException):
        path = request.url.path
        if error.status_code == 413:
            return TooLarge("the request is too large", f"Send at most {MAX_BODY_BYTES:,} bytes.")
        if error.status_code == 503:
            return Unavailable("too many uploads are in progress", "Try again later.")
        if error.status_code == 405:
            allowed_methods = (error.headers or {}).get("Allow", "")
            return WrongMethod(
                f"{path} does not accept {request.method}",
                f"Use {allowed_methods}.",
                allowed_methods,
            )
        if error.status_code == 404:
            message = f"route {request.method} {path} not found"
            return NotFound(message, f"See {API_PREFIX}/v1/openapi.json.")
        return BadInput(f"cannot parse the request: {error.detail}", "Send a valid JSON body.")
    if isinstance(error, ValidationError):  # from a console form
        return BadInput(str(error.errors()[0]["msg"]), "Reload the page and submit the form again.")
    return sanitize_error(error)


def sanitize_error(error: Exception) -> Exception:
    """Adapts an error to the caller's permissions.

    Rewrites the hint for their role, and removes suggestions that could reveal names in other
    projects.
    """
    if isinstance(error, OverflowError | UnicodeError):
        message = f"the request contains a value that cannot be stored: {error}"
        return BadInput(message, "Numbers must fit in 64 bits, and strings must be valid Unicode.")
    if isinstance(error, TondoError) and (identity := caller.get()) is not None:
        error.hint = adapt_hint_to_role(identity, error.hint)
    if isinstance(error, TondoError) and not _can_view_all_projects():
        error.what, error.hint = strip_suggestions(error.what), strip_suggestions(error.hint)
    return BadInput(error.what, error.hint) if isinstance(error, AppError) else error


def _can_view_all_projects() -> bool:
    identity = caller.get()
    return identity is not None and identity.may(Role.VIEWER, ALL_PROJECTS)


def _validation_error(error: RequestValidationError) -> BadInput:
    detail = error.errors()[0]
    location = ".".join(str(part) for part in detail["loc"][1:]) or "the body"
    return BadInput(f"{location}: {detail['msg']}", f"See {API_PREFIX}/v1/openapi.json.")
