"""The Python API for API keys."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from tondo.app.client.arguments import Length, length_text
from tondo.app.client.calls import Calls
from tondo.app.client.display import Listing, as_result, has_notes
from tondo.app.terminal.output import note
from tondo.features.system.lazy import lazy_module

if TYPE_CHECKING:
    from tondo.app.keys import operations
    from tondo.app.keys.results import ListedApiKey
else:
    operations = lazy_module("tondo.app.keys.operations")


class KeyMethods(Calls):
    """The methods of ``Store`` and ``Remote`` for API keys."""

    def keys(self) -> Listing[ListedApiKey]:
        """The active API keys, without their texts."""
        return Listing(self._do(operations.list_keys))

    def create_key(
        self,
        name: str,
        *,
        role: str = "",
        projects: Iterable[str] = (),
        only: Iterable[str] = (),
        length: Length | None = None,
    ) -> str:
        """Makes an API key, valid for a time such as ``90d``; its text is shown only once."""
        request = {
            "name": name,
            "role": role,
            "projects": [*projects],
            "only": [*only],
            "for": length_text(length),
        }
        created = as_result(self._do(operations.create_key, request=request))
        for remark in created.get("remarks", ()) if has_notes.get() else ():
            note(f"warning: {remark}")  # the command gets only the key
        return created["key"]

    def revoke_key(self, name: str) -> None:
        """Revokes an API key, which takes effect within a second."""
        self._do(operations.revoke_key, key=name)
