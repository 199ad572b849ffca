"""Authorizes code uploads. Uploaded code runs with the platform's full privileges."""

from __future__ import annotations

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.installation.settings import Settings
from tondo.app.operations.permissions import ANY_PROJECT, missing_role_error, require_role
from tondo.serving.errors import Forbidden


def authorize_code_upload(
    settings: Settings, caller: Identity, project: str | None, extra_hint: str = ""
) -> None:
    """Raises Forbidden unless the caller may upload code to the project.

    If ``project`` is None, permission in any project is enough. ``extra_hint`` is appended to the
    error's hint.
    """
    setting = settings.training.sent_code
    if setting == "off":
        message = "code uploads are disabled: this platform only runs code stored on its server"
        hint = "Ask an operator to apply the project on the server or change training.sent_code."
        raise Forbidden(message, f"{hint} {extra_hint}".strip())
    role = Role.DEVELOPER if setting == "developers" else Role.OWNER
    if caller.has_role_in_any_project(role) if project is None else caller.may(role, project):
        return
    if project is None and not caller.has_role_in_any_project(Role.DEVELOPER):
        raise missing_role_error(caller, role, ANY_PROJECT)
    if project is not None and not caller.may(Role.DEVELOPER, project):
        require_role(caller, role, project)
    scope = "a project" if project in (None, "", ALL_PROJECTS) else f"project {project}"
    message = f"{caller.name} needs the owner role in {scope} to upload code"
    hint = (
        "Ask an owner to run this command, "
        'or ask an operator to set training.sent_code to "developers".'
    )
    raise Forbidden(message, f"{hint} {extra_hint}".strip())
