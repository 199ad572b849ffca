"""Erases one entity: cleans every place in its scope twice, then searches files for the key."""

from __future__ import annotations

import re
import secrets
import shlex
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from tondo.app.data.service.ingest import typed_value
from tondo.app.erasure.results import (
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
from tondo.app.erasure.service import places
from tondo.app.erasure.service.audit import failures_recorded
from tondo.app.erasure.service.former_homes import former_homes
from tondo.app.erasure.service.notices import notify_projects
from tondo.app.erasure.service.packages import packages_with_key
from tondo.app.erasure.service.places import Place
from tondo.app.erasure.service.proof import key_hash, proof_of, write_proof
from tondo.app.erasure.service.scope import Scope, scope_of
from tondo.app.erasure.service.search import SHORTEST, Needles, search
from tondo.app.erasure.service.sent_projects import sent_files_with_key
from tondo.app.erasure.service.spared import spared_paths
from tondo.app.erasure.service.survey import Survey, longer_keys, rows_outside, surveyed
from tondo.app.errors import BadInput
from tondo.app.installation.audit_log.entries import FAILED
from tondo.app.installation.audit_log.record import PLATFORM, on_record
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.features.definitions.library import Library
from tondo.features.definitions.subject import Subject
from tondo.features.system.clock import Clock
from tondo.features.system.progress import Advance
from tondo.features.values.naming import did_you_mean

_OUTSIDE = (
    "copies elsewhere, such as backups, exports and ingested files: unknown to Tondo",
    "disk blocks of removed files: not overwritten until the file system reuses them",
    "models: their weights still reflect the erased rows; packages and runs hold rows of "
    "features, without keys",
    "features of other entities that include the erased events: unchanged until their views are "
    "materialized again",
)
_UPLOAD = (
    ". The control API received or made this file, perhaps for another project, and removes it "
    "after a day. Wait for that or remove it, then erase again"
)


def subject_of(library: Library, name: str, key: Mapping[str, str]) -> Subject:
    """An entity and its key, parsed from text.

    Raises NotFound for an unknown entity, BadInput for key columns that are missing, unknown or of
    the wrong type.
    """
    entity = library.entity(name)
    for column in key:
        if column not in entity.keys:
            hint = did_you_mean(column, entity.keys, "keys")
            raise BadInput(f"the entity {name!r} has no key {column!r}", hint)
    if missing := [column for column in entity.keys if column not in key]:
        hint = f"Add {' '.join(f'--key {column}=…' for column in missing)}."
        raise BadInput(f"the key of {name!r} lacks {', '.join(missing)}", hint)
    values = [typed_value(n, key[n], t) for n, t in zip(entity.keys, entity.types, strict=True)]
    return Subject.of(entity, values)


def erase(
    platform: Platform,
    library: Library,
    subject: Subject,
    advance: Advance,
    *,
    across_projects: bool = False,
    include: Collection[str] = (),
    exclude: Collection[str] = (),
) -> ErasureResult:
    """Erases all data about an entity while the platform is down; returns the proof.

    Raises Conflict, before anything changes, if that affects several projects and
    ``across_projects`` is False. See ``scope_of`` for ``include`` and ``exclude``, and ``clean``.
    """
    with failures_recorded(platform, subject.entity.name):
        scope = scope_of(platform, library, subject, include, exclude)
        scope.check(across_projects)
        begin(scope)
        proof = clean(scope, advance)
        finish(scope, proof)
    return proof


def begin(scope: Scope) -> None:
    """Writes an unfinished proof and notifies the projects, unless the key was erased before.

    This comes first, so that they also hear of an erasure that is interrupted.
    """
    known, begun = _proofs(scope)
    if known is None or known["state"] != "done":
        write_proof(scope.platform.home.erasures, begun)
        notify_projects(scope, begun["erasure"])


def finish(scope: Scope, proof: ErasureResult) -> None:
    """Notifies the projects of a repeated erasure that found new data."""
    if not proof["nothingToDo"]:
        notify_projects(scope, proof["erasure"])


def clean(
    scope: Scope, advance: Advance, forget: Callable[[], None] | None = None
) -> ErasureResult:
    """Cleans all places in a scope, writes the proof and returns it.

    ``complete`` is False in the proof if data remains that could not be cleaned, or that may be
    another entity's. No other process may write meanwhile. If some still answer requests,
    ``forget`` replaces them by new ones, whose memory has nothing of the entity. After a failure,
    call it again to continue.
    """
    known, begun = _proofs(scope)
    entry = PLATFORM, begun["erasure"], "erase", scope.subject.entity.name
    with on_record(scope.platform, *entry, is_sensitive=True) as attempt:
        header: ErasureHeader = begun
        proof: ErasureProof = {**header, **_erased(scope, advance, forget)}
        is_nothing = not proof["rows"] and proof["complete"]
        if known is not None and known["state"] == "done" and is_nothing:
            return {**known, "nothingToDo": True}
        write_proof(scope.platform.home.erasures, proof)
        if not proof["complete"]:
            attempt.outcome, attempt.reason = FAILED, "data remains; see the proof"
    return {**proof, "nothingToDo": is_nothing}


def _erased(scope: Scope, advance: Advance, forget: Callable[[], None] | None) -> ErasureFindings:
    """Cleans all places, looks again, and returns the findings for the proof."""
    first, before = _cleaned(scope, advance)
    if forget is not None:
        forget()
        first += [place for place in _cleaned(scope, advance)[0] if place.rows]
    again, survey = _cleaned(scope, advance)
    undecided = survey.undecided
    sent = list(sent_files_with_key(scope))
    searched, left = _searched(scope, advance, sent)
    copies, erased_copies = former_homes(scope.platform.home, scope.subject)
    left = [
        *(
            f"{address} has {rows.num_rows:,} rows of it, which are only read: delete them there, "
            "then erase again"
            for address, rows in rows_outside(scope, undecided)
        ),
        *(f"{p.kind} {p.name}: still had data after it was cleaned" for p in again if p.rows),
        *map(_undecided_text, sorted(undecided)),
        *survey.unread,
        *places.joined_values(before),
        *packages_with_key(scope),
        *(
            f"{_masked(path, scope.subject)} was sent with a project for training, and may have "
            "rows of the entity: remove the file or those rows, then erase again"
            for path in sent
        ),
        *copies,
        *left,
    ]
    return {
        "state": "incomplete" if left else "done",
        "complete": not left,
        "rows": sum(place.rows for place in first),
        "places": [_place_data(place) for place in first],
        "lookedAgain": {"places": len(again), "rows": sum(place.rows for place in again)},
        "searched": searched,
        "left": left,
        "undecided": sorted(undecided),
        "related": scope.related(),
        "outside": list(_OUTSIDE),
        "remains": [*places.remains(scope), *erased_copies],
        "materializeAgain": places.views_to_materialize(first),
    }


def _place_data(place: Place) -> ErasedPlace:
    return {
        "kind": place.kind,
        "name": place.name,
        "how": place.how,
        "looked": place.looked,
        "rows": place.rows,
        "bytes": place.bytes,
        "projects": place.projects,
    }


def _cleaned(scope: Scope, advance: Advance) -> tuple[list[Place], Survey]:
    """Cleans all places; returns the results, and what was found.

    Tables and logs come last, because derived data is found through them. An interrupted run
    therefore leaves everything that the next one needs.
    """
    steps: list[tuple[str, Callable[[Survey], Iterator[Place]]]] = [
        ("prediction spool", places.spool),
        ("training sets", places.training_sets),
        ("training runs", places.runs),
        ("training steps", places.steps),
        ("statistics", places.statistics),
        ("online store", places.online),
        ("outage snapshots", places.outage),
        ("shared cache", places.shared_cache),
        ("exchange", places.exchanged),
        ("checkpoints", places.checkpoints),
        ("copy of the home", places.standby),
        ("lake tables", places.tables),
        ("event logs", places.logs),
    ]
    advance("looking", 0, len(steps) + 1)
    survey, done = surveyed(scope), list[Place]()
    for number, (title, step) in enumerate(steps, 1):
        advance(title, number, len(steps) + 1)
        done += step(survey)
    return done, survey


def _masked(path: Path, subject: Subject) -> Path:
    """A path without the key, which the proof must not hold, in folders such as ``card=c7``."""
    values = "|".join(re.escape(str(value)) for value in subject.values)
    return Path(*(re.sub(f"(^|=)({values})($|\\.)", r"\1<key>\3", part) for part in path.parts))


def _undecided_text(place: str) -> str:
    name = shlex.quote(place)
    return (
        f"{place} has the key, but its rows may be another entity's: erase again with "
        f"--include {name} or --exclude {name}"
    )


def _searched(
    scope: Scope, advance: Advance, named: Collection[Path]
) -> tuple[CompletedKeySearch | SkippedKeySearch, list[str]]:
    """A search of the home for the key, and what remains beside the ``named`` files."""
    needles = Needles.of(scope.subject.values, scope.subject.key)
    if not needles:
        why = f"the key has no text of {SHORTEST} bytes or more, so matches could be coincidences"
        return {"done": False, "why": why}, []
    root, spared = scope.platform.home.root, {*spared_paths(scope), *named}
    done = search(root, needles, partial(advance, "search"), spared)
    if (done.found or done.unsure) and (longer := longer_keys(scope)):
        done = search(root, replace(needles, longer=longer), partial(advance, "search"), spared)
    uploads = scope.platform.home.work.relative_to(root)
    left = [
        f"{name}: still contains the key{_UPLOAD if Path(name).is_relative_to(uploads) else ''}"
        for name in done.found
    ]
    left += [
        f"{name}: has the key inside a longer text, and the search cannot tell whether that is "
        "another key; check the file, and remove it or the text"
        for name in done.unsure
    ]
    left += [f"{name}, so it was not searched" for name in done.unreadable]
    found = len(done.found) + len(done.unsure)
    return {"done": True, "files": done.files, "bytes": done.bytes, "found": found}, left


def _proofs(scope: Scope) -> tuple[ErasureRecord | None, ErasureRecord]:
    """The latest proof about the key, and the one to continue: that one, or a new one."""
    folder = scope.platform.home.erasures
    hashed = key_hash(folder, scope.subject)
    known = proof_of(folder, hashed)
    is_open = known is not None and known["state"] != "done"
    begun = (
        known.copy()
        if known is not None and is_open
        else _begun(scope.platform.clock, scope.subject, hashed)
    )
    begun["projects"] = [project for project in scope.projects if project]
    return known, begun


def _begun(clock: Clock, subject: Subject, hashed: str) -> UnfinishedErasure:
    now = clock.now()
    moment = datetime.fromtimestamp(now / 1e6, UTC)
    return {
        "erasure": f"{moment:%Y%m%d-%H%M%S}-{secrets.token_hex(3)}",
        "entity": subject.entity.name,
        "key": hashed,
        "by": whoami(),
        "at": moment.isoformat(),
        "state": "begun",
    }
