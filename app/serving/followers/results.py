"""The results of operations on followers, and the platform's responses to them."""

from typing import Any, Literal, NotRequired, TypedDict


class ListedFollower(TypedDict):
    """A follower, as of its latest heartbeat.

    ``models`` has the version that it serves under each name. ``modelLag`` is for how many seconds
    these have differed from the platform's, and ``featureLag`` by how many its features are older.
    If it is cut off, it stops serving by ``leaseEnds``, which is null if its release has no lease.
    """

    name: str
    state: Literal["following", "failing", "silent"]
    key: str
    release: str
    lastSeen: str
    leaseEnds: str | None
    deployments: list[str]
    models: dict[str, int]
    modelLag: float
    features: Literal["copy", "store"]
    featureLag: float | None
    unsentBytes: int
    droppedPredictions: int
    unconfirmedErasures: list[str]
    problems: list[str]


class RemovedFollower(TypedDict):
    """A removed follower, and the erasures that it will now never confirm."""

    name: str
    unconfirmedErasures: list[str]


class SigningKey(TypedDict):
    """The public key with which an installation signs exports and its responses to followers."""

    key: str


class FollowedView(TypedDict):
    """A view's state on the platform. ``stamp`` changes whenever a copy of it must be updated.

    ``cut`` is the current version's cutoff time, and all events before ``watermark`` are included.
    Both are UTC µs, or null if there is no version. ``freshness`` tells when its values are stale.
    """

    stamp: str
    cut: int | None
    watermark: int | None
    freshness: NotRequired[dict[str, Any]]


class FollowerState(TypedDict):
    """Everything that a follower should serve and enforce.

    Attributes:
        serving: The replicas' desired state, reduced to the followed models.
        names: The followed models, including those that have no version at the moment.
        missing: The deployments that do not exist.
        keys: The hashes of the API keys that may request predictions.
        pending: The unfinished erasures, in the format of their file.
        erasures: Tokens of the finished erasures that the follower must confirm.
        lease: For how long (µs) after its request it may serve with this state. Platforms of
            earlier releases omit it.
    """

    removed: bool
    serving: dict[str, Any]
    names: list[str]
    missing: list[str]
    views: dict[str, FollowedView]
    keys: list[dict[str, Any]]
    pending: str
    erasures: list[str]
    lease: NotRequired[int]


class LogReceipt(TypedDict):
    """Confirms that the lake has an upload. ``damaged`` counts its unreadable batches."""

    rows: int
    damaged: int


class RefusalReceipt(TypedDict):
    """Confirms that the audit log has this many rejected requests."""

    requests: int
