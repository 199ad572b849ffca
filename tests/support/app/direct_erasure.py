"""Erases from a platform's own stores, without its lock, its pending requests or its backups."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from tondo.app.governance.erasure.results import ErasureResult
from tondo.app.governance.erasure.service.audit import audit_failures
from tondo.app.governance.erasure.service.job import clean, finish_erasure, parse_key, start_erasure
from tondo.app.governance.erasure.service.scope import compute_scope
from tondo.app.installation.compose import Platform
from tondo.features.definitions.library import Library
from tondo.features.definitions.subject import Subject
from tondo.features.system.progress import ProgressCallback


def parse_subject(library: Library, name: str, key: Mapping[str, str]) -> Subject:
    """Parses the key of the entity with this name. Raises NotFound if there is none."""
    return parse_key(library.entity(name), key)


def erase(
    platform: Platform,
    library: Library,
    subject: Subject,
    on_progress: ProgressCallback,
    *,
    across_projects: bool = False,
    include: Collection[str] = (),
    exclude: Collection[str] = (),
) -> ErasureResult:
    """Erases all data about an entity from a stopped platform and returns the proof.

    Raises Conflict without changing anything if several projects are affected and
    ``across_projects`` is False. See ``compute_scope`` for ``include`` and ``exclude``.
    """
    with audit_failures(platform, subject.entity.name):
        scope = compute_scope(platform, library, subject, include, exclude)
        scope.check(across_projects)
        start_erasure(scope)
        proof = clean(scope, on_progress)
        finish_erasure(scope, proof)
    return proof
