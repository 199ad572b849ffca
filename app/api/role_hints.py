"""Names the role that works, on routes that may need more than the role they declare."""

from __future__ import annotations

from tondo.app.access.roles import Identity
from tondo.app.installation.settings import Settings
from tondo.app.runs.service.sent_code import refuse_code
from tondo.serving.errors import Forbidden

_SENDS_CODE = {
    ("GET", "/packages/{protocol}/{package}"),
    ("PUT", "/packages/{protocol}/{package}"),
    ("POST", "/jobs/"),
}
_MAY_SEND_CODE = {("POST", "/runs"), ("POST", "/families/{family}/imports")}


def explain(settings: Settings, who: Identity, route: tuple[str, str], error: Forbidden) -> None:
    """Completes the hint for a caller without a route's role, or raises a more exact refusal."""
    if route in _SENDS_CODE:
        refuse_code(settings, who, None)
    elif route in _MAY_SEND_CODE:
        is_for_owners = settings.training.sent_code == "on"
        actions = "Sending code or promoting" if is_for_owners else "Promoting"
        error.hint += f" {actions} needs the owner role."
    elif route == ("POST", "/apply"):
        error.hint += (
            " Changing the project, or its deployments, chains, experiments, rules or schedules,"
            " needs the owner role."
        )
