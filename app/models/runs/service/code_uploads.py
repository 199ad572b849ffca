"""Unpacks a project that was uploaded for training."""

from __future__ import annotations

from pathlib import Path

from tondo.app.access.roles import ALL_PROJECTS, Identity
from tondo.app.errors import BadInput
from tondo.app.installation.current_project import detect_project
from tondo.app.installation.settings import Settings
from tondo.app.operations.code_permission import authorize_code_upload
from tondo.app.projects.apply import extract_project


def unpack_project(
    settings: Settings,
    caller: Identity,
    archive: str,
    folder: Path,
    project: str,
    extra_hint: str = "",
) -> Path:
    """Unpacks the uploaded archive ``archive`` into ``folder`` and returns the project path.

    If ``archive`` is a directory, it is returned unchanged. Raises Forbidden if the caller may not
    upload code, or BadInput if the code belongs to another project.
    """
    if Path(archive).is_dir():  # it is on this machine
        return Path(archive)
    authorize_code_upload(settings, caller, project, extra_hint)
    extract_project(Path(archive), folder, project)
    actual_project = detect_project(folder)
    if (
        project not in ("", ALL_PROJECTS) and actual_project != project
    ):  # names would resolve wrongly
        message = (
            f"the model belongs to project {project}, "
            f"but the uploaded code belongs to {actual_project or 'no project'}"
        )
        raise BadInput(message, f"Run the command in the folder of project {project}.")
    return folder
