"""Moves an alias to a version that may get its callers."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field
from typing import Any

from tondo.app.catalog.clearance import Clearance, Gatekeeper
from tondo.app.catalog.specs import CHAMPION
from tondo.app.catalog.version_checks import VersionCheck
from tondo.app.control.client import Control, ControlledGallery
from tondo.app.errors import Cancelled, Conflict, TondoError, Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs.service.request import RunRequest
from tondo.training.gallery import AliasMove, ModelVersion, aliases_of

Measure = Callable[[ModelVersion, ModelVersion | None, str], None]
"""Checks a version against a predecessor and returns when done. It joins the named run, if any."""
_ATTEMPTS = 5


@contextmanager
def open_gatekeeper(platform: MetadataStores) -> Iterator[Gatekeeper]:
    """Yields a gatekeeper that reads the stores as they are now."""
    with platform.catalog() as catalog, platform.gallery() as gallery:
        yield Gatekeeper(catalog, gallery, platform.artifacts(), platform.clock)


def check_version(
    platform: MetadataStores,
    version: ModelVersion,
    predecessor: ModelVersion | None,
    target: str,
    measure: Measure,
    training: VersionCheck | None = None,
) -> Clearance:
    """Returns the answer for an alias or a resource, after measuring the version if needed."""
    since = platform.clock.now()
    for _ in range(_ATTEMPTS):
        with open_gatekeeper(platform) as keeper:
            clearance = keeper.ask(version, predecessor, [target], training=training, since=since)
        is_in_training = clearance.run and clearance.run == version.lineage.run_id
        if clearance.state in ("passed", "held") or is_in_training:
            break
        try:
            measure(version, predecessor, clearance.run)
        except Unavailable, Cancelled:  # neither is a verdict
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
    """A version on its way to an alias. ``training`` is the check of the run that promotes it.

    ``connect`` is called only for the move, since a check may have to write too.
    """

    platform: Platform
    version: ModelVersion
    alias: str
    measure: Measure
    connect: Callable[[], AbstractContextManager[Control]]
    actor: str = field(default_factory=whoami)
    training: VersionCheck | None = None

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
                self.platform,
                self.version,
                predecessor,
                f"@{self.alias}",
                self.measure,
                self.training,
            )
            if clearance.state != "passed":
                break
        return clearance

    def carry_out(self, reason: Callable[[str], str]) -> tuple[Clearance, AliasMove | None]:
        """Moves the alias if the version passes. If another takes it first, it is checked again.

        ``reason`` gets why the version passed, and returns the text for the alias's history.
        """
        for _ in range(_ATTEMPTS):
            holder, clearance = self.holder(), self.check()
            if clearance.state != "passed" or holder == self.version.version:
                return clearance, None
            try:
                return clearance, self._move(holder, reason(clearance.why))
            except Conflict:
                if self.holder() == holder:
                    raise
        message = f"{self.alias} of {self.version.family} keeps changing"
        raise Conflict(message, "Try again when the other promotions have finished.")

    def force(self, reason: str) -> AliasMove:
        """Moves the alias without a check."""
        with self.connect() as commands:  # first, so that no deployment sees the alias without it
            commands.ask("force_version", force_arguments(self.version, f"@{self.alias}", reason))
        return self._move(self.holder(), reason)

    def _move(self, holder: int | None, reason: str) -> AliasMove:
        family, number = self.version.family, self.version.version
        with self.connect() as commands:
            return ControlledGallery(self.platform, commands).move_alias(
                family, self.alias, number, holder, actor=self.actor, reason=reason
            )


def promote_trained(
    platform: Platform,
    request: RunRequest,
    commands: Control,
    measure: Measure,
    version: ModelVersion,
    check: VersionCheck,
) -> Clearance:
    """Makes a run's new version the champion, if it passes the check as things are now."""
    actor = f"run {request.run_id}"
    promotion = Promotion(
        platform, version, CHAMPION, measure, lambda: nullcontext(commands), actor, check
    )
    return promotion.carry_out(lambda why: f"{why}; requested by {request.by or whoami()}")[0]
