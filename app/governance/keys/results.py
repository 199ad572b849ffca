"""Result types for API key operations. Timestamps are RFC 3339 in UTC."""

from typing import NotRequired, TypedDict

from tondo.features.findings.finding import FindingData


class ListedApiKey(TypedDict):
    """An active API key, without its secret.

    ``project`` is the project whose owners manage the key. ``only`` lists the resource patterns
    that the key is restricted to. ``projects`` limits its role and patterns, and ``reach``
    describes the resulting scope.
    """

    name: str
    sha256: str
    project: NotRequired[str]
    createdAt: str
    reach: str
    only: NotRequired[list[str]]
    role: NotRequired[str]
    projects: NotRequired[list[str]]
    expiresAt: NotRequired[str]


class CreatedApiKey(TypedDict):
    """A new API key. Its secret, ``key``, cannot be retrieved later."""

    name: str
    key: str
    reach: str
    findings: NotRequired[list[FindingData]]


class RevokedApiKey(TypedDict):
    """The name of the API key that was revoked."""

    revoked: str
