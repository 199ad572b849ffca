"""The steps of erasing and readmitting keys, which the commands and the control API share."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tondo.app.errors import usage
from tondo.app.governance.erasure.results import (
    AcceptedErasure,
    ErasureResult,
    ErasureReview,
    Readmission,
)
from tondo.app.governance.erasure.service.audit import audit_failures, record_attempt
from tondo.app.governance.erasure.service.erasing import erase, open_runtime
from tondo.app.governance.erasure.service.followers import await_confirmations
from tondo.app.governance.erasure.service.remembering import readmit
from tondo.app.governance.erasure.service.requests import accept_request
from tondo.app.governance.erasure.service.scope import ErasureScope, compute_scope
from tondo.app.installation.audit_log.entries import DRY_RUN
from tondo.app.installation.compose import Platform
from tondo.app.projects.apply import preview_library
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Entity
from tondo.features.definitions.subject import Subject
from tondo.features.system.progress import ProgressCallback


@dataclass
class Eraser:
    """One erasure on the platform's machine: ``select``, ``review``, then ``accept`` or ``run``."""

    platform: Platform
    include: Sequence[str]
    exclude: Sequence[str]
    across_projects: bool
    project_dir: Path | None = None
    _library: Library = field(init=False, repr=False)
    _scope: ErasureScope = field(init=False, repr=False)

    def select(self, entity: str, read_keys: Callable[[Entity], Subject]) -> Subject:
        """Finds the entity, reads its keys and determines what is affected."""
        platform, folder = self.platform, self.project_dir
        with audit_failures(platform):  # without the name, which may be a misplaced key
            library = platform.library() if folder is None else preview_library(platform, folder)
            with usage():
                subject = read_keys(library.entity(platform.resolve_name("Entity", entity)))
        with audit_failures(platform, subject.entity.name), usage():
            self._scope = compute_scope(platform, library, subject, self.include, self.exclude)
        self._library = library
        return subject

    def review(self, hint: str, *, dry_run: bool) -> ErasureReview:
        """Returns the plan. Raises Conflict with ``hint`` if it needs ``across_projects``."""
        scope, name = self._scope, self._scope.subject.entity.name
        with audit_failures(self.platform, name), usage():
            plan = scope.data()
        if dry_run:
            record_attempt(self.platform, name, DRY_RUN)
        else:
            scope.check(self.across_projects, hint)
        return {"plan": plan, "affects": scope.named() if any(scope.projects) else ""}

    def accept(self, *, until_hidden: bool = True) -> AcceptedErasure:
        """Leaves the erasure to the background job."""
        with audit_failures(self.platform, self._scope.subject.entity.name):
            proof = accept_request(
                self._scope,
                across_projects=self.across_projects,
                include=self.include,
                exclude=self.exclude,
                project_dir=self.project_dir,
            )
        if until_hidden:
            open_runtime(self.platform).sync()
        return {"proof": proof, "platformRunning": self.platform.cluster() is not None}

    def run(self, on_progress: ProgressCallback) -> ErasureResult:
        """Erases in this process, and returns the proof."""
        result = erase(
            self.platform,
            self._library,
            self._scope.subject,
            on_progress,
            across_projects=self.across_projects,
            include=self.include,
            exclude=self.exclude,
            project_dir=self.project_dir,
        )
        return await_confirmations(self.platform, result)


def readmit_keys(
    platform: Platform, entity: str, read_keys: Callable[[Entity], Subject]
) -> Readmission:
    """Finds the entity, and accepts the rows without times of its erased keys again."""
    with usage():
        subject = read_keys(platform.library().entity(platform.resolve_name("Entity", entity)))
    return {"entity": subject.entity.name, "keys": readmit(platform, subject)}
