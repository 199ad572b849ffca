"""Decides what an undo does to a deployment, an adapter or a prompt.

The decision follows from the history of the alias or pin, and not from how far the control loop
has got. So it is the same for everyone who follows that alias, however often they ask.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from tondo.app.errors import Conflict
from tondo.app.serving.deployments.results import UndoneRollout


class VersionChange(NamedTuple):
    """A move of an alias, or a change of a pinned number."""

    version: int
    is_undo: bool = False


@dataclass(frozen=True, slots=True)
class VersionHistory:
    """The state of an alias or a pin after a sequence of changes.

    Attributes:
        standing: The versions that led to the current one, which is the last.
        rolled_back: The versions that were left for an earlier one, and not promoted since.
        undone: The version that the latest change rolled back, if it was a rollback.
    """

    standing: tuple[int, ...] = ()
    rolled_back: frozenset[int] = frozenset()
    undone: int | None = None


def replay_changes(changes: Iterable[VersionChange]) -> VersionHistory:
    """Replays changes, oldest first. Any return to a standing version counts as a rollback."""
    standing, seen, undone = list[int](), set[int](), None
    for version, is_undo in changes:
        if standing[-1:] == [version]:
            continue
        undone = standing[-1] if standing and (is_undo or version in standing) else None
        if version in standing:
            del standing[standing.index(version) :]
        elif undone is not None:
            standing.pop()
        standing.append(version)
        seen.add(version)
    return VersionHistory(tuple(standing), frozenset(seen.difference(standing)), undone)


@dataclass(frozen=True, slots=True)
class UndoOptions:
    """The rollback targets of a deployment, an adapter or a prompt.

    Attributes:
        address: The resource, for messages.
        command: The command that undoes it, for hints.
        history: That of its alias or pin.
        serving: The version that has its traffic.
        served: The versions that have had all of its traffic, the latest last.
        champions: The former champions that it has not rejected in a rollout, the latest last.
        pruned: The versions that have no package.
        family: The model family, if any.
    """

    address: str
    command: str
    history: VersionHistory
    serving: int | None = None
    served: Sequence[int] = ()
    champions: Sequence[int] = ()
    pruned: Collection[int] = ()
    family: str = ""

    def usable(self, versions: Sequence[int]) -> list[int]:
        """Returns those of ``versions`` that a rollback may go to, the latest first."""
        excluded = {*self.history.standing[-1:], *self.history.rolled_back, *self.pruned}
        return [version for version in reversed(versions) if version not in excluded]

    @property
    def earlier(self) -> list[int]:
        """The versions to go back to, the best choice first."""
        return list(dict.fromkeys(self.usable([*self.champions, *self.served])))


@dataclass(frozen=True, slots=True)
class Rollback:
    """A decision to move the alias or pin."""

    from_version: int
    to_version: int


@dataclass(frozen=True, slots=True)
class AlreadyUndone:
    """A decision to change nothing. ``hint`` says how to go further back, if that is possible."""

    from_version: int
    current: int
    hint: str


def decide_undo(
    options: UndoOptions, from_version: int | None = None, to_version: int | None = None
) -> Rollback | AlreadyUndone:
    """Decides on a request to roll back. Raises Conflict if it is outdated or impossible."""
    history, address = options.history, options.address
    if not history.standing:
        raise Conflict(f"{address} has no previous version", "Nothing was changed.")
    current, hint = history.standing[-1], _further_back_hint(options)
    if from_version is not None and from_version != current:
        if from_version in history.rolled_back:
            return AlreadyUndone(from_version, current, hint)
        raise Conflict(
            f"the current version of {address} is {current}, not {from_version}",
            f"Nothing was changed. {hint}".strip(),
        )
    is_bare = from_version is None and to_version is None
    if to_version == current or (is_bare and history.undone is not None):
        return AlreadyUndone(history.undone or current, current, hint)
    if to_version is None:
        if not (served := options.usable(options.served)):
            raise Conflict(f"{address} has no previous version", hint or "Nothing was changed.")
        return Rollback(current, served[0])
    if to_version == options.serving or to_version in options.earlier:
        return Rollback(current, to_version)
    raise _refusal(options, to_version)


def undo_result(decision: Rollback | AlreadyUndone) -> UndoneRollout:
    """Returns a decision as the result of an operation."""
    if isinstance(decision, Rollback):
        return {"from": decision.from_version, "to": decision.to_version}
    old, hint = decision.from_version, decision.hint
    return {"from": old, "to": decision.current, "nothingToDo": True, "hint": hint}


def _further_back_hint(options: UndoOptions) -> str:
    if not options.earlier:
        return ""
    current = options.history.standing[-1]
    command = f"{options.command} --from {current} --to {options.earlier[0]}"
    return f"To roll back version {current}: {command} --reason worse"


def _refusal(options: UndoOptions, version: int) -> Conflict:
    message = f"{options.address} cannot return to version {version}"
    if version in options.pruned:
        hint = f"Rebuild it first: tondo models rebuild {options.family}:{version}"
        return Conflict(f"{message}: its package was pruned", hint)
    is_rolled_back = version in options.history.rolled_back
    reason = "it was rolled back" if is_rolled_back else "it is not a proven earlier version"
    choices = ", ".join(map(str, options.earlier[:10])) or "none"
    return Conflict(
        f"{message}: {reason}",
        f"Promote or pin it instead, so that it is checked. Earlier versions: {choices}.",
    )
