"""The Python API for followers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.calls import OperationClient
from tondo.app.client.display import Listing, as_result
from tondo.app.client.lazy_operations import lazy_operations

if TYPE_CHECKING:
    from tondo.app.followers import operations
    from tondo.app.followers.results import ListedFollower, RemovedFollower
else:
    operations = lazy_operations("tondo.app.followers.operations")


class FollowerMethods(OperationClient):
    """The follower methods shared by ``Store`` and ``Remote``."""

    def followers(self) -> Listing[ListedFollower]:
        """Lists the processes that follow deployments, with their versions, lag and problems."""
        return Listing(self._run_operation(operations.followers))

    def remove_follower(self, name: str) -> RemovedFollower:
        """Removes a follower, which then no longer raises alerts, and stops if it ever returns."""
        return as_result(self._run_operation(operations.remove_follower, follower=name))

    def signing_key(self) -> str:
        """Returns the public key that signs exported models and the responses to followers."""
        return self._run_operation(operations.signing_key)["key"]
