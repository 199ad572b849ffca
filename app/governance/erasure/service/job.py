"""Erases entities: cleans every location in scope twice, then searches files for the key."""

from __future__ import annotations

import re
import secrets
import shlex
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from tondo.app.data.features import parse_typed_value
from tondo.app.errors import BadInput
from tondo.app.governance.erasure.results import (
    CompletedKeySearch,
    ErasedPlace,
    ErasureFindings,
    ErasureHeader,
    ErasureProof,
    ErasureRecord,
    ErasureResult,
    SkippedKeySearch,
    UnfinishedErasure,
)
from tondo.app.governance.erasure.service import locations, stale_views
from tondo.app.governance.erasure.service.computed_keys import rows_with_computed_key
from tondo.app.governance.erasure.service.derived_tables import DerivedTableEraser
from tondo.app.governance.erasure.service.excluded_paths import unrelated_paths
from tondo.app.governance.erasure.service.external_tables import (
    hidden_external_rows,
    undeleted_rows,
)
from tondo.app.governance.erasure.service.followers import lease_ends, notify_followers
from tondo.app.governance.erasure.service.former_homes import check_former_homes
from tondo.app.governance.erasure.service.indexes import rebuild_indexes
from tondo.app.governance.erasure.service.locations import LocationResult
from tondo.app.governance.erasure.service.notices import notify_projects
from tondo.app.governance.erasure.service.packages import packages_with_key
from tondo.app.governance.erasure.service.proof import key_hash, latest_proof, write_proof
from tondo.app.governance.erasure.service.remembering import remember_keys
from tondo.app.governance.erasure.service.scope import ErasureScope
from tondo.app.governance.erasure.service.search import (
    MIN_PATTERN_BYTES,
    KeyPatterns,
    KeySearchResult,
    search,
)
from tondo.app.governance.erasure.service.shared_ids import tables_with_shared_ids
from tondo.app.governance.erasure.service.stale_views import RebuildReport
from tondo.app.governance.erasure.service.survey import Survey, longer_keys, survey_scope
from tondo.app.governance.erasure.service.uploaded_projects import uploaded_files_with_key
from tondo.app.installation.audit_log.entries import FAILED
from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_attempt
from tondo.app.installation.current_user import whoami
from tondo.app.installation.gateway_audit import collect_gateway_audit
from tondo.app.installation.handover_marker import refuse_during_handover
from tondo.app.installation.home import Home
from tondo.app.models.runs import is_run_active
from tondo.features.definitions.sources import Entity
from tondo.features.definitions.subject import Subject
from tondo.features.system.clock import Clock
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.naming import did_you_mean
from tondo.features.values.timestamps import from_epoch_micros

_OUT_OF_SCOPE_NOTES = (
    "external copies, such as backups, exports and ingested files: not tracked by Tondo",
    "disk blocks of removed files: not overwritten until the file system reuses them",
    "models: their weights still reflect the erased rows; packages and runs contain feature "
    "rows without entity keys",
)
_MAX_PASSES = 4
"""Passes repeat while they find data, such as the output of jobs that were already running."""
_PACKAGE_HINT = "train a new version and delete this model package (see tondo models prune --help)"
_CODE_HINT = "apply its function without the string, retrain its models and delete this file"
_UPLOAD_HINT = (
    ". The control API received or created this file, possibly for another project, and deletes "
    "it after a day. Wait until then or remove it, then erase again"
)


def parse_key(entity: Entity, key: Mapping[str, str]) -> Subject:
    """Parses key strings. Raises BadInput if a column is missing, unknown or of the wrong type."""
    name = entity.name
    for column in key:
        if column not in entity.keys:
            hint = did_you_mean(column, entity.keys, "keys")
            raise BadInput(f"entity {name!r} has no key column {column!r}", hint)
    if missing_columns := [column for column in entity.keys if column not in key]:
        hint = f"Add {' '.join(f'--key {column}=…' for column in missing_columns)}."
        raise BadInput(f"the key for entity {name!r} is missing {', '.join(missing_columns)}", hint)
    values = [
        parse_typed_value(n, key[n], t) for n, t in zip(entity.keys, entity.types, strict=True)
    ]
    return Subject.from_key(entity, values)


def start_erasure(scope: ErasureScope) -> None:
    """Writes an unfinished proof and notifies the projects, unless the key was erased before.

    This step runs first so that projects are notified even if the erasure is interrupted.
    """
    refuse_during_handover(scope.platform.home)
    previous_proof, pending_proof = _load_proofs(scope)
    if previous_proof is None or previous_proof["state"] != "done":
        write_proof(scope.platform.home.erasures, pending_proof)
        notify_projects(scope, pending_proof["erasure"])


def finish_erasure(scope: ErasureScope, proof: ErasureResult) -> None:
    """Notifies the affected projects unless the erasure found nothing to erase."""
    if not proof["nothingToDo"]:
        notify_projects(scope, proof["erasure"])


def clean(
    scope: ErasureScope,
    on_progress: ProgressCallback,
    clean_backups: Callable[[ErasureProof], None] = lambda proof: None,
) -> ErasureResult:
    """Cleans every location in a scope, then writes and returns the proof.

    The proof's ``complete`` is False if data could not be cleaned or may belong to another entity.
    After a failure, call this function again to resume. ``clean_backups`` adds its results to the
    proof before that is written.
    """
    previous_proof, pending_proof = _load_proofs(scope)
    audit_fields = PLATFORM_KIND, pending_proof["erasure"], "erase", scope.subject.entity.name
    with audit_attempt(scope.platform, *audit_fields, is_sensitive=True) as attempt:
        findings = erase_and_verify(scope, pending_proof, on_progress)
        header: ErasureHeader = pending_proof
        proof: ErasureProof = {**header, **findings}
        clean_backups(proof)
        has_rows = proof["rows"] or any(row["rows"] for row in proof.get("backups", ()))
        nothing_to_do = not has_rows and proof["complete"]
        if previous_proof is not None and previous_proof["state"] == "done" and nothing_to_do:
            if followers := proof.get("unconfirmedFollowers"):  # they may have logged it again
                previous_proof["unconfirmedFollowers"] = followers
                previous_proof["confirmedFollowers"] = {}
                previous_proof["followerLeases"] = proof["followerLeases"]
                write_proof(scope.platform.home.erasures, previous_proof)
            if "backups" in proof:
                # Earlier rows record how a backup was rewritten, which a restore needs to know.
                earlier_rows = [
                    r for r in previous_proof.get("backups", ()) if "previousDigest" in r
                ]
                digests = {row["digest"] for row in earlier_rows}
                new_rows = [row for row in proof["backups"] if row.get("digest") not in digests]
                previous_proof["backups"] = earlier_rows + new_rows
                write_proof(scope.platform.home.erasures, previous_proof)
            return {**previous_proof, "nothingToDo": True}
        write_proof(scope.platform.home.erasures, proof)
        if not proof["complete"]:
            attempt.outcome, attempt.reason = FAILED, "data remains; see the proof"
    return {**proof, "nothingToDo": nothing_to_do}


def erase_and_verify(
    scope: ErasureScope,
    pending_proof: ErasureRecord,
    on_progress: ProgressCallback,
    runs: Collection[str] = (),
    batch_ids: Collection[str] = (),
) -> ErasureFindings:
    """Cleans every location, verifies the result, and returns the findings for the proof.

    ``runs`` are the training runs that may have read the entity's rows before they were hidden.
    ``batch_ids`` are the erasures that are processed together.
    """
    proof_ids = {pending_proof["erasure"], *batch_ids}
    derived, views = DerivedTableEraser(scope, proof_ids), RebuildReport()
    notify_followers(scope, proof_ids, is_finished=False)

    def record_stale_data(survey: Survey) -> None:
        _record_stale_versions(pending_proof, survey)
        derived.record(survey, is_first_pass=True)
        remember_keys(survey, proof_ids)

    def record_late_rows(survey: Survey) -> None:
        derived.record(survey)
        if any(survey.rows.values()):
            remember_keys(survey, proof_ids)

    first_pass, survey = _run_cleaning_pass(
        scope, on_progress, record_stale_data, is_first_pass=True
    )
    changed_tables, second_pass = survey.changed, list[LocationResult]()
    keys_without_rows, first_unread = survey.count_keys_without_rows(), survey.unread
    for _ in range(_MAX_PASSES - 1):
        first_pass += [result for result in second_pass if result.rows]
        first_pass += derived.recompute(on_progress)
        stale_views.rebuild_stale_views(survey, views, on_progress)
        active_runs = [run for run in runs if is_run_active(scope.platform.home.training / run)]
        second_pass, survey = _run_cleaning_pass(scope, on_progress, record_late_rows)
        if not any(result.rows for result in second_pass):
            break
    stale_views.forget_rebuilt_views(scope)
    if scope.runtime.is_live and views.rebuilt:  # stale values were served until now
        scope.runtime.sync()
        for table in changed_tables.intersection(scope.platform.tables()):
            locations.mark_erased(scope.platform, table)
    first_pass += rebuild_indexes(scope, views, on_progress)
    stale_versions = locations.stale_joined_versions(survey, pending_proof.get("staleVersions", ()))
    undecided_locations, derived_leftovers = survey.undecided, list(derived.leftovers())
    uploaded_files = list(uploaded_files_with_key(scope))
    search_summary, leftovers = _search_home(scope, on_progress, [*map(Path, uploaded_files)])
    copies, erased_copies = check_former_homes(scope.platform.home, scope.subject)
    leftovers = [
        *undeleted_rows(scope),
        *(f"{p.kind} {p.name}: data remained after the first pass" for p in second_pass if p.rows),
        *map(_undecided_message, sorted(undecided_locations)),
        *dict.fromkeys((*first_unread, *survey.unread)),
        *(message for _, message in derived_leftovers),
        *rows_with_computed_key(scope),
        *(
            f"run {run} may have read the entity's rows: erase again when it has finished"
            for run in active_runs
        ),
        *_unrebuilt_views(views),
        *dict.fromkeys(stale_versions.values()),
        *_files_with_key(scope, uploaded_files),
        *copies,
        *leftovers,
    ]
    findings: ErasureFindings = {
        "state": "incomplete" if leftovers else "done",
        "complete": not leftovers,
        "rows": sum(result.rows for result in first_pass),
        "keysWithoutRows": keys_without_rows,
        "places": [_serialize_result(result) for result in first_pass],
        "lookedAgain": {
            "places": len(second_pass),
            "rows": sum(result.rows for result in second_pass),
        },
        "searched": search_summary,
        "left": leftovers,
        "undecided": sorted(undecided_locations),
        "related": scope.related(),
        "outside": list(_OUT_OF_SCOPE_NOTES),
        "remains": [
            *locations.describe_retained_data(scope),
            *erased_copies,
            *derived.remains(),
            *(
                f"online view {name} is no longer used, and still counts the erased events"
                for name in sorted(views.unused)
            ),
        ],
        "materializeAgain": sorted(views.skipped | views.failed),
        "rebuiltViews": sorted(views.rebuilt),
    }
    undecided_tables = undecided_locations.intersection(scope.lineage.tables)
    if tables := undecided_tables.union(table for table, _ in derived_leftovers):
        findings["unresolvedTables"] = sorted(tables)
    if followers := notify_followers(scope, proof_ids, is_finished=True):
        findings["unconfirmedFollowers"], findings["confirmedFollowers"] = followers, {}
        findings["followerLeases"] = lease_ends(scope.platform.home, proof_ids)
    return findings


def _files_with_key(scope: ErasureScope, uploaded_files: Sequence[str]) -> list[str]:
    return [
        *packages_with_key(scope),
        *(
            f"{_mask_key(path, scope.subject)} was uploaded for training and may contain "
            "the entity's rows: remove the file or those rows, then erase again"
            for path in uploaded_files
        ),
    ]


def _unrebuilt_views(views: RebuildReport) -> list[str]:
    return [
        *(
            f"view {name} could not be rebuilt: materialize it, then erase again"
            for name in sorted(views.failed)
        ),
        *(
            f"online view {name} still counts the erased events, and cannot be rebuilt because its "
            f"source changed: stop using it in {', '.join(consumers)}, also as the version to "
            "roll back to, then erase again"
            for name, consumers in sorted(views.still_served.items())
        ),
    ]


def _record_stale_versions(pending_proof: ErasureRecord, survey: Survey) -> None:
    """Saves the versions that must be replaced, so that a retry cannot report success too early."""
    if versions := locations.stale_joined_versions(survey, pending_proof.pop("staleVersions", ())):
        pending_proof["staleVersions"] = sorted(versions)
        write_proof(survey.platform.home.erasures, pending_proof)


def _serialize_result(result: LocationResult) -> ErasedPlace:
    return {
        "kind": result.kind,
        "name": result.name,
        "how": result.how,
        "looked": result.looked,
        "rows": result.rows,
        "bytes": result.bytes,
        "projects": result.projects,
    }


def _run_cleaning_pass(
    scope: ErasureScope,
    on_progress: ProgressCallback,
    before_cleaning: Callable[[Survey], None] = lambda survey: None,
    *,
    is_first_pass: bool = False,
) -> tuple[list[LocationResult], Survey]:
    """Runs one cleaning pass and returns its results and the survey it was based on.

    Tables and logs come last, because derived data is found through them. An interrupted run
    therefore leaves everything that the next one needs.
    """
    steps = {
        "prediction spool": locations.spool,
        "prediction logs": locations.erase_from_prediction_logs,
        "training sets": locations.erase_from_training_sets,
        "training runs": locations.erase_from_runs,
        "training steps": locations.remove_step_outputs,
        "statistics": locations.clean_summaries,
    }
    paused_steps: dict[str, Callable[..., Iterator[LocationResult]]] = {
        "online store": locations.erase_from_online_store,
        "outage snapshots": locations.erase_from_outage_snapshots,
        "shared cache": locations.clear_shared_cache,
        "exchange": locations.remove_exchange_files,
        "checkpoints": locations.erase_from_checkpoints,
        "copy of the home": locations.refresh_standby,
        "external tables": partial(hidden_external_rows, is_first_pass=is_first_pass),
        "lake tables": locations.erase_from_tables,
        "event logs": locations.erase_from_event_logs,
    }
    total = len(steps) + len(paused_steps) + 1
    on_progress("looking", 0, total)
    survey, results = survey_scope(scope, is_first_pass=is_first_pass), list[LocationResult]()
    for number, (title, step) in enumerate(steps.items(), 1):
        on_progress(title, number, total)
        results += step(survey)
    views = stale_views.active_views(scope.platform).values() if scope.runtime.is_live else ()
    shared_id_tables = tables_with_shared_ids(survey)
    with scope.runtime.pause(
        [events.source for events in survey.events],
        [view for view in views if scope.lineage.reads_entity(view.source)],
    ):
        before_cleaning(survey)
        stale_views.record_stale_views(survey, shared_id_tables)
        for number, (title, step) in enumerate(paused_steps.items(), len(steps) + 1):
            on_progress(title, number, total)
            results += step(survey)
    return results, survey


def _mask_key(path: str, subject: Subject) -> str:
    """Masks the key in path segments such as ``card=c7``, since the proof must not contain it."""
    texts = {str(part) for key in subject.keys for part in key if str(part) in path}
    if not texts:
        return path
    values = "|".join(map(re.escape, sorted(texts, key=len, reverse=True)))
    parts = path.split("/")
    return "/".join(re.sub(f"(^|=)({values})($|\\.)", r"\1<key>\3", part) for part in parts)


def _undecided_message(location: str) -> str:
    name = shlex.quote(location)
    return (
        f"{location} contains the key, but its rows may belong to another entity: erase again with "
        f"--include {name} or --exclude {name}"
    )


def _removal_hint(home: Home, name: str) -> str:
    """Says how to remove a string from a file. A changed package would no longer load."""
    if (home.root / name).is_relative_to(home.code):
        return _CODE_HINT
    is_in_package = (home.root / name).is_relative_to(home.artifacts)
    return _PACKAGE_HINT if is_in_package else "remove the file or the string"


def _search_home(
    scope: ErasureScope, on_progress: ProgressCallback, reported_paths: Collection[Path]
) -> tuple[CompletedKeySearch | SkippedKeySearch, list[str]]:
    """Searches the home for the key. Returns a summary and messages for any new matches."""
    patterns = KeyPatterns.from_keys(scope.subject.keys)
    if not patterns:
        reason = (
            f"the key must include a string of at least {MIN_PATTERN_BYTES} bytes "
            "to avoid false matches"
        )
        return {"done": False, "why": reason}, []
    collect_gateway_audit(scope.platform)
    root, excluded_paths = scope.platform.home.root, {*unrelated_paths(scope), *reported_paths}
    excluded_paths.add(scope.platform.home.pending_erasures)  # cleaned when the proof is written

    def search_for(patterns: KeyPatterns) -> KeySearchResult:
        if not scope.runtime.is_live:
            return search(root, patterns, partial(on_progress, "search"), excluded_paths)
        on_progress("search", 0, 0)
        action = partial(search, root, patterns, lambda *_: None, excluded_paths, is_live=True)
        return scope.runtime.run_isolated(action)

    result = search_for(patterns)
    if (result.found or result.unsure) and (containing_keys := longer_keys(scope, patterns.texts)):
        result = search_for(replace(patterns, longer=containing_keys))
    uploads_dir = scope.platform.home.work.relative_to(root)
    leftovers = [
        f"{name}: still contains the "
        f"key{_UPLOAD_HINT if Path(name).is_relative_to(uploads_dir) else ''}"
        for name in result.found
    ]
    leftovers += [
        f"{name}: contains the key inside a longer string that might be "
        f"a different key; check the file, then {_removal_hint(scope.platform.home, name)}"
        for name in result.unsure
    ]
    leftovers += [f"{name}, so it was not searched" for name in result.unreadable]
    match_count = len(result.found) + len(result.unsure)
    return {
        "done": True,
        "files": result.files,
        "bytes": result.bytes,
        "found": match_count,
        "skippedKeys": len(scope.subject.keys) - len(patterns),
    }, leftovers


def reopen_proof(scope: ErasureScope) -> UnfinishedErasure:
    """Returns an unfinished proof, which keeps the ID of any incomplete erasure of these keys."""
    _, proof = _load_proofs(scope)
    header = new_proof(scope.platform.clock, scope.subject, proof["key"])
    if "staleVersions" in proof:
        header["staleVersions"] = proof["staleVersions"]
    return {
        **header,
        "erasure": proof["erasure"],
        "at": proof["at"],
        "projects": proof["projects"],
    }


def _load_proofs(scope: ErasureScope) -> tuple[ErasureRecord | None, ErasureRecord]:
    """Returns the key's latest proof, if any, and a new or resumed in-progress proof."""
    folder = scope.platform.home.erasures
    hashed_key = key_hash(folder, scope.subject)
    previous_proof = latest_proof(folder, hashed_key)
    is_unfinished = previous_proof is not None and previous_proof["state"] != "done"
    pending_proof = (
        previous_proof.copy()
        if previous_proof is not None and is_unfinished
        else new_proof(scope.platform.clock, scope.subject, hashed_key)
    )
    pending_proof["projects"] = [project for project in scope.projects if project]
    return previous_proof, pending_proof


def new_proof(clock: Clock, subject: Subject, hashed_key: str) -> UnfinishedErasure:
    """Creates an unfinished proof with a new ID."""
    now = clock.now()
    started_at = from_epoch_micros(now)
    return {
        "erasure": f"{started_at:%Y%m%d-%H%M%S}-{secrets.token_hex(3)}",
        "entity": subject.entity.name,
        "key": hashed_key,
        "keys": len(subject.keys),
        "by": whoami(),
        "at": started_at.isoformat(),
        "state": "begun",
    }
