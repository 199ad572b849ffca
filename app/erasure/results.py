"""The plan and the proof of an erasure. Proofs from earlier releases lack some keys."""

from collections.abc import Sequence
from typing import Literal, NotRequired, final

from typing_extensions import TypedDict


class ErasurePlan(TypedDict):
    """What an erasure would affect; keys in ``undecided`` tables may be another entity's."""

    entity: str
    projects: list[str]
    acrossProjects: bool
    tables: list[str]
    undecided: list[str]
    predictionLogs: list[str]
    trainingSets: list[str]
    materializeAgain: list[str]


class ErasedPlace(TypedDict):
    """A cleaned table, log or store: files ``looked`` at, ``rows`` removed, ``bytes`` replaced."""

    kind: str
    name: str
    how: str
    looked: int
    rows: int
    bytes: int
    projects: NotRequired[Sequence[str]]


class ErasureRecheck(TypedDict):
    """The second pass over all places, which should find no rows."""

    places: int
    rows: int


class CompletedKeySearch(TypedDict):
    """A byte-by-byte search for the erased key; ``found`` counts the files that may have it."""

    done: Literal[True]
    files: int
    bytes: int
    found: int


class SkippedKeySearch(TypedDict):
    """Why files were not searched for the erased key."""

    done: Literal[False]
    why: str


class ErasedBackup(TypedDict):
    """The outcome for a backup; ``rows`` is null if it was not cleaned, and ``left`` says why."""

    backup: str
    rows: int | None
    left: str
    digest: NotRequired[str]


class _State(TypedDict):
    state: Literal["begun", "incomplete", "done"]


class _Erasure(TypedDict):
    erasure: str
    entity: str
    key: str
    by: str
    at: str
    projects: NotRequired[list[str]]


@final
class UnfinishedErasure(_Erasure, _State):
    """An erasure that is running or was interrupted; ``key`` is a salted hash."""


class ErasureFindings(_State):
    """What an erasure removed, and what is ``left`` if it is not ``complete``."""

    complete: bool
    rows: int
    places: list[ErasedPlace]
    lookedAgain: ErasureRecheck
    searched: CompletedKeySearch | SkippedKeySearch
    left: list[str]
    undecided: NotRequired[list[str]]
    related: NotRequired[list[str]]
    outside: list[str]
    remains: NotRequired[list[str]]
    materializeAgain: NotRequired[list[str]]


class ErasureProof(_Erasure, ErasureFindings):
    """What an erasure removed and what is ``left``; ``key`` is a salted hash."""

    backups: NotRequired[list[ErasedBackup]]


class ErasureResult(ErasureProof):
    """The proof of an erasure; ``nothingToDo`` is true if this run found no data."""

    nothingToDo: bool


ErasureRecord = ErasureProof | UnfinishedErasure
