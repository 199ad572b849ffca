"""Erases an entity from a running or stopped installation and from its backups."""

from __future__ import annotations

from collections.abc import Callable, Collection

from tondo.app.backup.service.rewriting import erase_in_backups, has_remaining_data
from tondo.app.cluster.service import up
from tondo.app.cluster.service.starting import serve_all
from tondo.app.erasure.results import ErasureResult
from tondo.app.erasure.service import job
from tondo.app.erasure.service.audit import audit_failures, record_attempt
from tondo.app.erasure.service.proof import write_proof
from tondo.app.erasure.service.scope import ErasureScope, compute_scope
from tondo.app.installation.audit_log.entries import FAILED
from tondo.app.installation.compose import Platform
from tondo.features.definitions.library import Library
from tondo.features.definitions.subject import Subject
from tondo.features.system.progress import ProgressCallback


def erase(
    platform: Platform,
    library: Library,
    subject: Subject,
    report: ProgressCallback,
    *,
    across_projects: bool = False,
    include: Collection[str] = (),
    exclude: Collection[str] = (),
) -> ErasureResult:
    """Erases an entity without interrupting predictions. See ``job.erase`` for details."""
    with audit_failures(platform, subject.entity.name):
        scope = compute_scope(platform, library, subject, include, exclude)
        scope.check(across_projects)
        return _erase_scope(scope, report)


def _erase_scope(scope: ErasureScope, report_progress: ProgressCallback) -> ErasureResult:
    platform = scope.platform
    proofs: list[ErasureResult] = []

    def clean_locations(restart_replicas: Callable[[], None] | None = None) -> None:
        proofs.append(job.clean(scope, report_progress, restart_replicas))

    if platform.cluster() is None:
        with up.lifecycle_lock(platform, "tondo features erase"):
            job.start_erasure(scope)
            clean_locations()
    else:
        job.start_erasure(scope)  # it needs the control plane, which the restart stops
        up.restart(platform, report_progress, serve_all, clean_locations)
    job.finish_erasure(scope, proofs[0])
    backup_results = erase_in_backups(
        platform, lambda home: job.clean(scope.at(home), report_progress), report_progress
    )
    if not backup_results:
        return proofs[0]
    nothing_to_do = proofs[0].pop("nothingToDo") and not any(row["rows"] for row in backup_results)
    proof: ErasureResult = {**proofs[0], "backups": backup_results}
    if leftovers := [
        f"backup {row['backup']} was not fully erased"
        for row in backup_results
        if has_remaining_data(row)
    ]:
        nothing_to_do = False
        if proof["complete"]:  # otherwise, the failure is already in the audit log
            record_attempt(platform, scope.subject.entity.name, FAILED, "a backup is not clean")
        proof |= {"state": "incomplete", "complete": False, "left": [*proof["left"], *leftovers]}
    write_proof(platform.home.erasures, proof)
    return {**proof, "nothingToDo": nothing_to_do}
