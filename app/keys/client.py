"""The Python API for API keys."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING

from tondo.app.client.arguments import DurationLike, format_duration_arg
from tondo.app.client.calls import OperationClient
from tondo.app.client.display import Listing, as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.features.findings.reporting import FindingError

if TYPE_CHECKING:
    from tondo.app.keys import operations
    from tondo.app.keys.results import ListedApiKey
else:
    operations = lazy_operations("tondo.app.keys.operations")


class KeyMethods(OperationClient):
    """API key methods shared by ``Store`` and ``Remote``."""

    def keys(self) -> Listing[ListedApiKey]:
        """Lists the active API keys, without their secrets."""
        return Listing(self._run_operation(operations.list_keys))

    def create_key(
        self,
        name: str,
        *,
        role: str = "",
        projects: Iterable[str] = (),
        only: Iterable[str] = (),
        length: DurationLike | None = None,
        all_projects: bool = False,
    ) -> str:
        """Creates an API key and returns its secret, which cannot be retrieved later.

        Args:
            name: The key's name, or ``PROJECT/NAME`` for a project key.
            role: The key's role in the control API: viewer, developer, owner or operator.
            projects: The projects that the key reaches. Defaults to the one that ``only`` names,
                the current project, or the only project.
            only: Limits the key to patterns such as ``models/fraud*``.
            length: The key's lifetime, such as ``90d``. By default, the key never expires.
            all_projects: Lets the key reach every present and future project.
        """
        request = {
            "name": name,
            "role": role,
            "projects": [*projects],
            "only": [*only],
            "for": format_duration_arg(length),
            **({"all_projects": True} if all_projects else {}),
        }
        result = self._run_operation(operations.create_key, request=request)
        with suppress(FindingError):  # the secret would be lost
            as_result(result)
        return result["key"]

    def revoke_key(self, name: str) -> None:
        """Revokes an API key, which takes effect within a second."""
        self._run_operation(operations.revoke_key, key=name)
