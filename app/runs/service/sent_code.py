"""Authorizes code uploads. Uploaded code runs with the platform's full privileges."""

from __future__ import annotations

from pathlib import Path

from tondo.app.access.roles import EVERYWHERE, Identity, Role
from tondo.app.errors import BadInput
from tondo.app.installation.current_project import detect_project
from tondo.app.installation.settings import Settings
from tondo.app.operations.permissions import ANY_PROJECT, missing_role_error, require_role
from tondo.app.projects.service.sending import unpack
from tondo.serving.errors import Forbidden


def unpack_project(
    settings: Settings, who: Identity, code: str, folder: Path, project: str, alternative: str = ""
) -> Path:
    """Unpacks the uploaded archive ``code`` into ``folder`` and returns the project path.

    If ``code`` is a directory, it is returned unchanged. Raises Forbidden if the caller may not
    upload code, or BadInput if the code belongs to another project.
    """
    if Path(code).is_dir():  # it is on this machine
        return Path(code)
    authorize_code_upload(settings, who, project, alternative)
    unpack(Path(code), folder, project)
    actual = detect_project(folder)
    if project not in ("", EVERYWHERE) and actual != project:  # names would resolve wrongly
        what = (
            f"the model belongs to project {project}, "
            f"but the uploaded code belongs to {actual or 'no project'}"
        )
        raise BadInput(what, f"Run the command in the folder of project {project}.")
    return folder


def authorize_code_upload(
    settings: Settings, who: Identity, project: str | None, alternative: str = ""
) -> None:
    """Raises Forbidden unless the caller may upload code to the project.

    If ``project`` is None, permission in any project is enough. ``alternative`` is appended to the
    error's hint.
    """
    setting = settings.training.sent_code
    if setting == "off":
        what = "code uploads are disabled: this platform only runs code stored on its server"
        hint = "Ask an operator to apply the project on the server or change training.sent_code."
        raise Forbidden(what, f"{hint} {alternative}".strip())
    role = Role.DEVELOPER if setting == "developers" else Role.OWNER
    if who.has_role_in_any_project(role) if project is None else who.may(role, project):
        return
    if project is None and not who.has_role_in_any_project(Role.DEVELOPER):
        raise missing_role_error(who, role, ANY_PROJECT)
    if project is not None and not who.may(Role.DEVELOPER, project):
        require_role(who, role, project)
    scope = "a project" if project in (None, "", EVERYWHERE) else f"project {project}"
    what = f"{who.name} needs the owner role in {scope} to upload code"
    hint = (
        "Ask an owner to run this command, "
        'or ask an operator to set training.sent_code to "developers".'
    )
    raise Forbidden(what, f"{hint} {alternative}".strip())
