"""Result types for the gateway's models, keys, spending and audit log."""

from typing import Literal, NotRequired, TypedDict

CostDimension = Literal["day", "project", "key", "user", "model", "served"]


class LlmModel(TypedDict):
    """A model that the gateway offers; ``cacheSeconds`` is 0 if responses are not cached."""

    model: str
    targets: list[str]
    policy: str
    cacheSeconds: int


class LlmAccount(TypedDict):
    """An account's spending and limit.

    ``held`` is the amount reserved by replicas. ``limit`` is null if the account is unlimited.
    """

    account: str
    unit: str
    spent: float
    held: float
    limit: float | None


class LlmCostGroup(TypedDict, total=False):
    """The values of the dimensions that costs are grouped by."""

    day: str
    project: str
    key: str
    user: str
    model: str
    served: str


class LlmCost(LlmCostGroup):
    """The usage and cost of a group of requests. Only the dimensions in ``by`` are present."""

    requests: int
    inputTokens: int
    outputTokens: int
    usd: float


class LlmKeyOptions(TypedDict):
    """The owner, permissions and limits of a gateway key."""

    project: NotRequired[str]
    user: NotRequired[str]
    models: NotRequired[list[str]]
    scopes: NotRequired[list[str]]
    usd_per_month: NotRequired[float]
    requests_per_minute: NotRequired[int]
    tokens_per_minute: NotRequired[int]
    expires_at: NotRequired[int | None]


class ListedLlmKey(LlmKeyOptions):
    """A gateway key, without its secret.

    A limit of 0 means unlimited. ``expires_at`` is in microseconds since 1970, or 0 for never.
    """

    name: str
    sha256: str


class CreatedLlmKey(TypedDict):
    """A new gateway key. Its secret, ``key``, cannot be retrieved later."""

    name: str
    key: str


class RevokedLlmKey(TypedDict):
    """The name of the gateway key that was revoked."""

    revoked: str


class LlmAuditFile(TypedDict):
    """The result of verifying an audit log file. ``brokenAt`` is the first altered line."""

    file: str
    records: int
    whole: bool
    brokenAt: int | None
