"""Moves an alias to a version that may get its callers."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from tondo.app.catalog.clearance import Clearance, Gatekeeper
from tondo.app.catalog.version_checks import VersionCheck
from tondo.app.errors import Cancelled, Conflict, TondoError, Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.training.gallery import AliasMove, ModelVersion, aliases_of

Measure = Callable[[ModelVersion, ModelVersion | None, str], None]
"""Checks a version against a predecessor and returns when done. It joins the named run, if any."""
Move = Callable[[int | None, str], AliasMove]
"""Moves the alias if it still points to the given version. It also gets why the version passed."""
_ATTEMPTS = 5


@contextmanager
def open_gatekeeper(platform: Platform) -> Iterator[Gatekeeper]:
    """Yields a gatekeeper that reads the stores as they are now."""
    with platform.catalog() as catalog, platform.gallery() as gallery:
        yield Gatekeeper(catalog, gallery, platform.artifacts(), platform.clock)


def check_version(
    platform: Platform,
    version: ModelVersion,
    predecessor: ModelVersion | None,
    target: str,
    measure: Measure,
    own: VersionCheck | None = None,
) -> Clearance:
    """Returns the answer for an alias or a resource, after measuring the version if needed."""
    since = platform.clock.now()
    for _ in range(_ATTEMPTS):
        with open_gatekeeper(platform) as keeper:
            clearance = keeper.ask(version, predecessor, [target], own=own, since=since)
        is_in_training = clearance.run and clearance.run == version.lineage.run_id
        if clearance.state in ("passed", "held") or is_in_training:
            break
        try:
            measure(version, predecessor, clearance.run)
        except (Unavailable, Cancelled):  # neither is a verdict
            raise
        except TondoError as error:
            return Clearance("held", f"it could not be checked: {error.what}")
    return clearance


def require_passed(version: ModelVersion, clearance: Clearance, hint: str) -> None:
    """Raises Conflict unless a version has passed. ``hint`` says how to force it."""
    if clearance.state == "held":
        raise Conflict(f"{version.name} was held by its gates: {clearance.why}", hint)
    if clearance.state != "passed":
        message = f"{clearance.why}, so its gates are still pending"
        raise Conflict(message, f"Wait for the run to finish. {hint}")


def force_arguments(version: ModelVersion, target: str, reason: str) -> dict[str, Any]:
    """Returns the arguments of the command ``force_version``."""
    names = {"family": version.family, "version": version.version, "target": target}
    return names | {"actor": whoami(), "reason": reason}


@dataclass(frozen=True, slots=True)
class Promotion:
    """A version on its way to an alias. ``own`` is the check of the training that promotes it."""

    platform: Platform
    version: ModelVersion
    alias: str
    measure: Measure
    own: VersionCheck | None = None

    def holder(self) -> int | None:
        """Returns the version that the alias points to."""
        with self.platform.gallery() as gallery:
            return aliases_of(gallery.history(self.version.family)).get(self.alias)

    def check(self) -> Clearance:
        """Checks the version against each one that it would replace now."""
        with open_gatekeeper(self.platform) as keeper:
            predecessors = keeper.predecessors(self.version.family, self.alias)
        clearance = Clearance("passed", "")
        for predecessor in predecessors:
            clearance = check_version(
                self.platform, self.version, predecessor, f"@{self.alias}", self.measure, self.own
            )
            if clearance.state != "passed":
                break
        return clearance

    def carry_out(self, move: Move) -> tuple[Clearance, AliasMove | None]:
        """Moves the alias if the version passes. If another takes it first, it is checked again."""
        for _ in range(_ATTEMPTS):
            holder, clearance = self.holder(), self.check()
            if clearance.state != "passed" or holder == self.version.version:
                return clearance, None
            try:
                return clearance, move(holder, clearance.why)
            except Conflict:
                if self.holder() == holder:
                    raise
        message = f"{self.alias} of {self.version.family} keeps changing"
        raise Conflict(message, "Try again when the other promotions have finished.")
