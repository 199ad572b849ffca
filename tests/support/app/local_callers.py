"""A local client that acts as someone other than the operator."""

from __future__ import annotations

from tondo.app.access.roles import Identity
from tondo.app.client.local import LocalTransport
from tondo.app.client.store import Store
from tondo.app.installation.compose import open_platform


def store_of(identity: Identity) -> Store:
    """Operations see this identity, although the roles of their routes are not checked."""

    class Transport(LocalTransport):
        def direct_access(self, action):
            return self.platform, identity

    return Store(Transport(open_platform))
