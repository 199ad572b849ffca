"""Result types for erasure plans and proofs. Proofs from older releases omit some fields."""

from collections.abc import Sequence
from typing import Any, Literal, NotRequired, TypedDict, final

from tondo.app.cluster.backup import ErasedBackup


class ErasurePlan(TypedDict):
    """The data that an erasure would affect.

    ``undecided`` lists locations where the key may identify a different entity. Other entities'
    features may count the erased events in ``otherViews``, and hold a key in ``materializeAgain``.
    """

    entity: str
    projects: list[str]
    acrossProjects: bool
    tables: list[str]
    undecided: list[str]
    predictionLogs: list[str]
    trainingSets: list[str]
    materializeAgain: list[str]
    otherViews: list[str]
    derivedTables: NotRequired[list[str]]


class ErasedPlace(TypedDict):
    """The result of erasing an entity from one table, log or store.

    ``looked`` counts the files inspected, ``rows`` the rows removed, and ``bytes`` the bytes
    replaced.
    """

    kind: str
    name: str
    how: str
    looked: int
    rows: int
    bytes: int
    projects: NotRequired[Sequence[str]]


class ErasureRecheck(TypedDict):
    """The verification pass over all storage locations, which should find no rows."""

    places: int
    rows: int


class CompletedKeySearch(TypedDict):
    """The result of a byte-level search for the keys.

    ``found`` counts possibly matching files, and ``skippedKeys`` the keys that were too short.
    """

    done: Literal[True]
    files: int
    bytes: int
    found: int
    skippedKeys: NotRequired[int]


class SkippedKeySearch(TypedDict):
    """The reason the search for the erased key was skipped."""

    done: Literal[False]
    why: str


class ErasureAttempt(TypedDict):
    """What an incomplete attempt erased, before the erasure was repeated."""

    rows: int
    places: list[ErasedPlace]


class ErasureHeader(TypedDict):
    """An erasure's ID, entity, user and start time.

    ``key`` is one hash of all keys, and ``keys`` is their number.
    ``staleVersions`` lists the online versions in which a join may have stored the key.
    """

    erasure: str
    entity: str
    key: str
    keys: NotRequired[int]
    by: str
    at: str
    projects: NotRequired[list[str]]
    staleVersions: NotRequired[list[str]]
    earlierAttempts: NotRequired[list[ErasureAttempt]]


@final
class UnfinishedErasure(ErasureHeader):
    """An erasure that is running or was interrupted; ``key`` is a salted hash."""

    state: Literal["begun"]


class ErasureFindings(TypedDict):
    """The outcome of an erasure. If it is not ``complete``, ``left`` lists the remaining data.

    ``materializeAgain`` lists the affected views that are not among the ``rebuiltViews``. ``batch``
    lists the erasures that were processed together, and therefore share these findings.
    ``unresolvedTables`` may have the key in a column that is not yet known as the entity's.
    ``keysWithoutRows`` counts the keys for which this run found no source row or event.
    ``unconfirmedFollowers`` may still have the data, even if the erasure is ``complete``. Each one
    moves to ``confirmedFollowers``, with the time, when it reports that it no longer does.
    ``followerLeases`` says by when each stops serving it, or has null for a follower of a release
    without leases.
    """

    state: Literal["incomplete", "done"]
    complete: bool
    rows: int
    keysWithoutRows: NotRequired[int]
    places: list[ErasedPlace]
    lookedAgain: ErasureRecheck
    searched: CompletedKeySearch | SkippedKeySearch
    left: list[str]
    undecided: NotRequired[list[str]]
    unresolvedTables: NotRequired[list[str]]
    related: NotRequired[list[str]]
    outside: list[str]
    remains: NotRequired[list[str]]
    materializeAgain: NotRequired[list[str]]
    rebuiltViews: NotRequired[list[str]]
    batch: NotRequired[list[str]]
    backups: NotRequired[list[ErasedBackup]]
    unconfirmedFollowers: NotRequired[list[str]]
    confirmedFollowers: NotRequired[dict[str, str]]
    followerLeases: NotRequired[dict[str, str | None]]


def describe_unconfirmed(findings: ErasureFindings) -> list[str]:
    """Returns a line for each follower that has not confirmed, with the end of its lease."""
    leases = findings.get("followerLeases", {})
    return [
        f"follower {name} has not confirmed, and "
        + (f"serves until {end} at the latest" if (end := leases.get(name)) else "has no lease")
        for name in findings.get("unconfirmedFollowers", ())
    ]


class ErasureProof(ErasureHeader, ErasureFindings):
    """The stored record of a finished erasure. ``key`` is a salted hash."""


class ErasureResult(ErasureProof):
    """The proof of an erasure; ``nothingToDo`` is true if this run found no data."""

    nothingToDo: NotRequired[bool]  # removed before the proof is stored


class ErasureStatus(TypedDict):
    """The state of an erasure. One that is ``pending`` or ``failed`` continues automatically."""

    erasure: str
    entity: str
    keys: int
    by: str
    at: str
    state: Literal["pending", "failed", "begun", "incomplete", "done"]
    problems: list[str]


class ErasableEntity(TypedDict):
    """An entity's serialized definition, which has its key columns and their types."""

    definition: dict[str, Any]


class ErasureReview(TypedDict):
    """An erasure's plan. ``affects`` names its projects for a message, if it has any."""

    plan: ErasurePlan
    affects: str


class AcceptedErasure(TypedDict):
    """A stored request, which a background job processes while the platform is running."""

    proof: UnfinishedErasure
    platformRunning: bool


class ErasureProgress(TypedDict):
    """An erasure's ``result`` once it has ended, or the ``error`` if its last attempt failed."""

    result: ErasureResult | None
    error: str


ErasureRecord = ErasureProof | UnfinishedErasure


class Readmission(TypedDict):
    """``keys`` counts those of the given keys that had been erased."""

    entity: str
    keys: int
