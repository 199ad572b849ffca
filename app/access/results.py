"""Result types for sign-in settings and the caller's identity."""

from typing import NotRequired, TypedDict


class SignOnInfo(TypedDict):
    """The OpenID Connect settings for ``tondo login``; ``scopes`` are separated by spaces."""

    issuer: str
    clientId: str
    scopes: str
    clientSecret: NotRequired[str]


class CallerIdentity(TypedDict):
    """The caller's name and role in each project; ``*`` stands for all projects."""

    name: str
    roles: dict[str, str]
