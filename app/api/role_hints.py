"""Permission hints for routes that may require a higher role than they declare."""

from __future__ import annotations

from tondo.app.access.roles import Identity
from tondo.app.installation.settings import Settings
from tondo.app.operations.code_permission import authorize_code_upload
from tondo.serving.errors import Forbidden

_CODE_UPLOAD_ROUTES = {
    ("GET", "/packages/{protocol}/{package}"),
    ("PUT", "/packages/{protocol}/{package}"),
    ("POST", "/jobs/"),
}
_OPTIONAL_CODE_UPLOAD_ROUTES = {("POST", "/runs"), ("POST", "/families/{family}/imports")}


def add_role_hint(
    settings: Settings, identity: Identity, route: tuple[str, str], error: Forbidden
) -> None:
    """Adds the required role to a Forbidden error's hint, or raises a more specific error."""
    if route in _CODE_UPLOAD_ROUTES:
        authorize_code_upload(settings, identity, None)
    elif route in _OPTIONAL_CODE_UPLOAD_ROUTES:
        upload_requires_owner = settings.training.sent_code == "on"
        actions = (
            "Uploading code or promoting a model" if upload_requires_owner else "Promoting a model"
        )
        error.hint += f" {actions} requires the owner role."
    elif route == ("POST", "/apply"):
        error.hint += (
            " The owner role is required to change the project or its deployments, chains,"
            " experiments, rules or schedules."
        )
