"""Accepts erasure requests, and chooses which of them to process together."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from itertools import chain
from pathlib import Path

from tondo.app.errors import Conflict
from tondo.app.governance.erasure.results import (
    ErasureRecord,
    ErasureStatus,
    UnfinishedErasure,
    describe_unconfirmed,
)
from tondo.app.governance.erasure.service import job
from tondo.app.governance.erasure.service.feature_values import view_key_features
from tondo.app.governance.erasure.service.key_file import MAX_KEYS
from tondo.app.governance.erasure.service.notices import notify_projects
from tondo.app.governance.erasure.service.proof import read_proofs, write_proof
from tondo.app.governance.erasure.service.scope import ErasureScope, online_views
from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_attempt
from tondo.app.installation.handover_marker import refuse_during_handover
from tondo.app.installation.home import Home
from tondo.app.installation.pending_erasures import (
    RESUME_HINT,
    ErasureRequest,
    edit_pending,
    read_pending,
)
from tondo.app.models.runs import is_run_active
from tondo.features.definitions.serial import to_data
from tondo.features.online.view_ids import view_id
from tondo.serving.prediction_logs.buffer import table_name

_MAX_REQUESTS = 100
"""Replicas and intake check each pending request in turn, and keep all keys in memory."""


def accept_request(
    scope: ErasureScope,
    *,
    across_projects: bool = False,
    include: Collection[str] = (),
    exclude: Collection[str] = (),
    project_dir: Path | None = None,
) -> UnfinishedErasure:
    """Durably records a request, which hides its keys. Replaces any request for the same keys."""
    platform, inventory = scope.platform, scope.inventory
    platform.require_primary()
    tables = {name: scope.lineage.table(name).erased for name in scope.lineage.tables}
    logs = filter(scope.should_search_log, map(table_name, inventory.models))
    tables |= {name: scope.log(name).erased for name in logs}
    views = {view_id(each.item) for each in chain(*inventory.views.values())}
    views.update(online_views(platform))
    with edit_pending(platform.home) as pending:
        refuse_during_handover(platform.home)
        proof = job.reopen_proof(scope)
        others = [each for each in pending.requests.values() if each.id != proof["erasure"]]
        if len(others) >= _MAX_REQUESTS or sum(len(each.keys) for each in others) > MAX_KEYS:
            raise Conflict("too many erasures are pending", RESUME_HINT)
        audit_fields = PLATFORM_KIND, proof["erasure"], "request", proof["entity"]
        with audit_attempt(platform, *audit_fields, is_sensitive=True):
            write_proof(platform.home.erasures, proof)
            notify_projects(scope, proof["erasure"])
        pending.requests[proof["erasure"]] = ErasureRequest(
            id=proof["erasure"],
            entity=to_data(scope.subject.entity),
            keys=sorted(scope.subject.keys),
            include=sorted(include),
            exclude=sorted(exclude),
            project_dir="" if project_dir is None else str(project_dir.absolute()),
            across_projects=across_projects,
            tables={name: columns for name, columns in tables.items() if columns},
            views={name: columns for name in views if (columns := scope.view(name).erased)},
            features={
                name: features
                for name in views
                for view in inventory.view_versions(name)
                if (features := view_key_features(scope.lineage, view.item))
            },
            runs=[
                folder.name
                for folder, verdict in scope.runs()
                if is_run_active(folder) and not scope.is_unrelated(verdict)
            ],
        )
    return proof


def retry_now(home: Home) -> list[str]:
    """Makes the failed requests due for the background job. Returns the IDs of all requests."""
    with edit_pending(home) as pending:
        pending.requests |= {n: replace(each, error="") for n, each in pending.requests.items()}
    return list(pending.requests)


def select_batch(
    first: ErasureRequest, requests: Collection[ErasureRequest]
) -> list[ErasureRequest]:
    """Returns ``first`` and the other requests for the same entity with the same options."""
    batch, key_count = [first], len(first.keys)
    for request in requests:
        is_compatible = request.id != first.id and _options(request) == _options(first)
        if is_compatible and key_count + len(request.keys) <= MAX_KEYS:
            batch.append(request)
            key_count += len(request.keys)
    return batch


def _options(request: ErasureRequest) -> Sequence[object]:
    return (
        request.entity,
        request.include,
        request.exclude,
        request.project_dir,
        request.across_projects,
        request.subject.is_exact_as_float,
    )


def list_erasures(home: Home) -> list[ErasureStatus]:
    """Returns the state of every erasure, newest first."""
    requests, statuses = read_pending(home).requests, list[ErasureStatus]()
    for proof in read_proofs(home.erasures):
        request = requests.get(proof["erasure"])
        statuses.append(
            {
                "erasure": proof["erasure"],
                "entity": proof["entity"],
                "keys": proof.get("keys", 1),
                "by": proof["by"],
                "at": proof["at"],
                "state": ("failed" if request.error else "pending") if request else proof["state"],
                "problems": [request.error] if request and request.error else _open_findings(proof),
            }
        )
    return statuses[::-1]


def _open_findings(proof: ErasureRecord) -> list[str]:
    if proof["state"] == "begun":
        return []
    return [*proof["left"], *describe_unconfirmed(proof)]
