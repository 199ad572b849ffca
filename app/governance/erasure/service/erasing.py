"""Erases entities from a running or stopped installation and from its backups."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from tondo.app.cluster.backup import (
    ErasedBackup,
    ErasureOutcome,
    StandbyReplicator,
    erase_in_backups,
    has_remaining_data,
    is_standby_enabled,
)
from tondo.app.cluster.lifecycle import lifecycle_lock
from tondo.app.errors import Conflict, TondoError, Unavailable
from tondo.app.governance.erasure.results import (
    ErasureFindings,
    ErasureHeader,
    ErasureProof,
    ErasureRecord,
    ErasureResult,
)
from tondo.app.governance.erasure.service import job
from tondo.app.governance.erasure.service.audit import audit_failures
from tondo.app.governance.erasure.service.on_ray import ClusterErasureRuntime
from tondo.app.governance.erasure.service.proof import key_hash, read_proof, write_proof
from tondo.app.governance.erasure.service.requests import accept_request, select_batch
from tondo.app.governance.erasure.service.runtime import ErasureRuntime, retry
from tondo.app.governance.erasure.service.scope import ErasureScope, compute_scope
from tondo.app.installation.audit_log.entries import FAILED
from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_attempt
from tondo.app.installation.compose import Platform
from tondo.app.installation.handover_marker import refuse_during_handover
from tondo.app.installation.home import Home
from tondo.app.installation.pending_erasures import (
    RESUME_HINT,
    ErasureRequest,
    edit_pending,
    read_pending,
    runner_lock,
)
from tondo.app.installation.stores.installation import Installation
from tondo.app.projects.apply import preview_library
from tondo.features.definitions.library import Library
from tondo.features.definitions.subject import Subject
from tondo.features.offline.lake import NOTHING_ADDED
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
    project_dir: Path | None = None,
) -> ErasureResult:
    """Erases entities and waits for the proof.

    Raises Conflict without changing anything if several projects are affected and
    ``across_projects`` is False. See ``compute_scope`` for ``include`` and ``exclude``.
    ``project_dir`` is the folder that ``library`` came from, unless it is the applied one.
    """
    with audit_failures(platform, subject.entity.name):
        scope = compute_scope(platform, library, subject, include, exclude)
        scope.check(across_projects)
        if platform.cluster() is None and not read_pending(platform.home).requests:
            return _erase_directly(scope, report)
        erasure_id = accept_request(
            scope,
            across_projects=across_projects,
            include=include,
            exclude=exclude,
            project_dir=project_dir,
        )["erasure"]
        process_requests(platform, report, erasure_id)
        return read_result(platform.home, erasure_id)


def read_result(home: Home, erasure_id: str) -> ErasureResult:
    """Returns the result of a request that has been processed."""
    proof = read_proof(home.erasures, erasure_id)
    if proof["state"] == "begun":
        raise Conflict(f"erasure {erasure_id} was requested again", RESUME_HINT)
    has_rows = proof["rows"] or any(row["rows"] for row in proof.get("backups", ()))
    return {**proof, "nothingToDo": proof["complete"] and not has_rows}


def open_runtime(platform: Platform) -> ErasureRuntime:
    """Returns the runtime for a running or a stopped platform."""
    cluster = platform.cluster()
    return ErasureRuntime() if cluster is None else ClusterErasureRuntime(platform, cluster)


def process_requests(
    platform: Platform, on_progress: ProgressCallback, erasure_id: str | None = None
) -> None:
    """Processes all pending requests, or only the batch that includes ``erasure_id``.

    Waits for any other process that is doing so. A failed batch stays pending, and its error is
    raised after the other batches have been tried.
    """
    platform.require_primary()
    home, errors = platform.home, dict[str, Exception]()
    with ExitStack() as stack:
        on_progress("waiting for other erasures", 0, 0)
        retry(lambda: stack.enter_context(runner_lock(home)), Conflict, math.inf)
        refuse_during_handover(home)
        runtime = open_runtime(platform)
        if not runtime.is_live:
            stack.enter_context(lifecycle_lock(platform.home, "tondo features erase"))
            with edit_pending(home) as pending:
                pending.paused_workers = pending.paused_topics = ()
        runtime.resume()  # a killed process may have left streams paused
        while requests := [r for r in read_pending(home).requests.values() if r.id not in errors]:
            if (first := next((r for r in requests if erasure_id in (None, r.id)), None)) is None:
                break
            refuse_during_handover(home)  # it may have begun during the previous batch
            batch = select_batch(first, requests)
            try:
                with _stating_partial_work():
                    _process_batch(platform, runtime, batch, on_progress)
            except Exception as error:
                _record_failure(platform, batch, error)
                errors |= {request.id: error for request in batch}
    if errors:
        raise next(iter(errors.values()))


@contextmanager
def _stating_partial_work() -> Iterator[None]:
    """Corrects the error of a full disk, which speaks only for the write that failed."""
    try:
        yield
    except Unavailable as error:
        if not error.what.endswith(NOTHING_ADDED):
            raise
        raise Unavailable(
            "the erasure is unfinished, and what it has removed so far stays removed: "
            f"{error.what.removesuffix(NOTHING_ADDED)}",
            f"{error.hint} Repeating the erasure finishes it.",
        ) from error


def _process_batch(
    platform: Platform,
    runtime: ErasureRuntime,
    batch: Sequence[ErasureRequest],
    on_progress: ProgressCallback,
) -> None:
    home, first, ids = platform.home, batch[0], [request.id for request in batch]
    with edit_pending(home) as pending:
        pending.requests |= {name: replace(pending.requests[name], error="") for name in ids}
    subject = Subject.from_keys(first.subject.entity, (key for each in batch for key in each.keys))
    proofs = [_load_proof(platform, request) for request in batch]
    if stale_versions := {name for proof in proofs for name in proof.get("staleVersions", ())}:
        proofs[0]["staleVersions"] = sorted(stale_versions)
    with ExitStack() as stack:
        audit = partial(audit_attempt, platform, PLATFORM_KIND, is_sensitive=True)
        attempts = [stack.enter_context(audit(name, "erase", subject.entity.name)) for name in ids]
        project_dir = first.project_dir
        library = (
            preview_library(platform, Path(project_dir)) if project_dir else platform.library()
        )
        # The requester's project was checked when the request was accepted.
        scope = compute_scope(
            replace(platform, project=""), library, subject, first.include, first.exclude
        )
        scope.check(first.across_projects, "Repeat the erasure with --across-projects.")
        scope = replace(scope, runtime=runtime)
        runtime.sync()
        runs = sorted({run for request in batch for run in request.runs})
        findings = job.erase_and_verify(scope, proofs[0], on_progress, runs, ids)
        _add_backup_results(findings, _erase_in_backups(scope, ids, on_progress))
        if len(batch) > 1:
            findings["batch"] = ids
        with edit_pending(home) as pending:
            for proof in proofs:
                header: ErasureHeader = proof
                if "staleVersions" in proofs[0]:
                    header["staleVersions"] = proofs[0]["staleVersions"]
                finished_proof: ErasureProof = {**header, **findings}
                write_proof(home.erasures, finished_proof)
                del pending.requests[proof["erasure"]]
        for attempt in () if findings["complete"] else attempts:
            attempt.outcome, attempt.reason = FAILED, "data remains; see the proof"
    runtime.sync()
    if not runtime.is_live and is_standby_enabled(platform.settings):
        StandbyReplicator(platform).update()  # the last copy has the requests


def _load_proof(platform: Installation, request: ErasureRequest) -> ErasureRecord:
    folder, subject = platform.home.erasures, request.subject
    try:
        return read_proof(folder, request.id)
    except FileNotFoundError:  # after a failover, the requests can be newer than the proofs
        proof = job.new_proof(platform.clock, subject, key_hash(folder, subject))
        proof["erasure"] = request.id
        return proof


def _record_failure(
    platform: Installation, batch: Sequence[ErasureRequest], error: Exception
) -> None:
    message = f"{error.what}. {error.hint}" if isinstance(error, TondoError) else repr(error)
    with edit_pending(platform.home) as pending:
        for name in pending.requests.keys() & {request.id for request in batch}:
            request = pending.requests[name]
            pending.requests[name] = replace(
                request,
                error=message,
                failures=request.failures + 1,
                failed_at=platform.clock.now(),
            )


def _erase_directly(scope: ErasureScope, on_progress: ProgressCallback) -> ErasureResult:
    """Erases from a stopped platform, where the keys need not be stored in order to hide them."""

    def clean_backups(proof: ErasureProof) -> None:
        _add_backup_results(proof, _erase_in_backups(scope, [proof["erasure"]], on_progress))

    with lifecycle_lock(scope.platform.home, "tondo features erase"):
        job.start_erasure(scope)
        with _stating_partial_work():
            proof = job.clean(scope, on_progress, clean_backups)
    job.finish_erasure(scope, proof)
    return proof


def _erase_in_backups(
    scope: ErasureScope, erasure_ids: Sequence[str], on_progress: ProgressCallback
) -> list[ErasedBackup]:
    def clean(backup: Platform) -> ErasureOutcome:
        # A backup that was taken while a request was pending has its keys.
        with edit_pending(backup.home) as pending:
            requests = [pending.requests.pop(n) for n in erasure_ids if n in pending.requests]
            pending.paused_workers = pending.paused_topics = ()
        keyring = backup.lake_location.keyring
        old_secrets = keyring.secrets()
        keyring.replace([*scope.platform.lake_location.keyring.secrets(), *old_secrets])
        proof = job.clean(scope.at(backup), on_progress)
        rows = 0 if proof["nothingToDo"] else proof["rows"]  # then it is an earlier proof
        return {
            "rows": rows + sum(len(each.keys) for each in requests),
            "left": proof["left"],
            "hides_keys": not backup.settings.state.url or keyring.secrets() != old_secrets,
        }

    return erase_in_backups(scope.platform, clean, on_progress)


def _add_backup_results(findings: ErasureFindings, results: list[ErasedBackup]) -> None:
    if results:
        findings["backups"] = results
    for row in filter(has_remaining_data, results):
        findings["state"], findings["complete"] = "incomplete", False
        findings["left"].append(f"backup {row['backup']} was not fully erased")
