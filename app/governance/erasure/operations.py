"""Operations with which an operator erases from another machine.

Keys travel only in request bodies, and so does the entity's name, which may be a misplaced key.
No operation is long-running or takes an upload, because both would be stored.
"""

from __future__ import annotations

import logging
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from pydantic import Field

from tondo.app.access.roles import Identity, Role
from tondo.app.errors import BadInput, NotFound, TondoError
from tondo.app.governance.erasure.results import (
    AcceptedErasure,
    ErasableEntity,
    ErasureProgress,
    ErasureReview,
    ErasureStatus,
    Readmission,
)
from tondo.app.governance.erasure.service import remembering, requests
from tondo.app.governance.erasure.service.audit import audit_failures
from tondo.app.governance.erasure.service.eraser import Eraser, readmit_keys
from tondo.app.governance.erasure.service.erasing import read_result
from tondo.app.governance.erasure.service.followers import await_confirmations
from tondo.app.governance.erasure.service.key_file import MAX_KEYS
from tondo.app.installation.audit_log.record import PLATFORM_KIND
from tondo.app.installation.compose import Platform
from tondo.app.installation.handover_marker import refuse_during_handover
from tondo.app.installation.pending_erasures import read_pending
from tondo.app.operations.declaring import operation
from tondo.app.operations.fields import (
    Request,
)
from tondo.app.operations.permissions import scope_to_caller
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.sources import Entity
from tondo.features.definitions.subject import Subject
from tondo.features.language.expressions import fits_int64
from tondo.features.system.boundary import WrappedError

_log = logging.getLogger("tondo.erasure")
_ACROSS_PROJECTS_HINT = "Set acrossProjects to true."


class EntityToErase(Request):
    """The name of an applied entity."""

    entity: str


class EntityKeys(EntityToErase):
    """Each key has one value per key column, in the column's type. Times are in UTC µs."""

    keys: list[list[Any]] = Field(min_length=1, max_length=MAX_KEYS, repr=False, exclude=True)

    def subject(self, entity: Entity) -> Subject:
        """Checks the keys. Nothing is converted, since a misread key would erase someone else."""
        types = ["int" if dtype == "time" else dtype for dtype in entity.types]
        for number, key in enumerate(self.keys, 1):
            is_in_range = all(fits_int64(part) for part in key if isinstance(part, int))
            if [type(part).__name__ for part in key] != types or not is_in_range:
                raise BadInput(
                    f"key {number} does not match the key columns of entity {entity.name!r}",
                    f"Send each key as [{', '.join(types)}].",
                )
        return Subject.from_keys(entity, self.keys)


class KeysToErase(EntityKeys):
    """Keys, and where to erase them. Each key has one typed value per column; times are UTC µs."""

    include: list[str] = Field([])
    exclude: list[str] = Field([])
    across_projects: bool = Field(False, alias="acrossProjects")


@operation(
    "POST", "/erasures/entity", Role.OPERATOR, changes=False, python="_erasable_entity(entity)"
)
def erasable_entity(platform: Platform, who: Identity, request: EntityToErase) -> ErasableEntity:
    """Returns an entity's definition, with which a client reads the keys to erase."""
    with _private_errors(platform):
        name = scope_to_caller(platform, who).resolve_name("Entity", request.entity)
        return {"definition": to_data(platform.library().entity(name))}


@operation("POST", "/erasures/plan", Role.OPERATOR, changes=False, python="_plan_erasure(request)")
def plan_erasure(
    platform: Platform, who: Identity, request: KeysToErase, check: bool = False
) -> ErasureReview:
    """Lists what an erasure would affect. With ``check``, fails if it needs ``acrossProjects``."""
    with _private_errors(platform):
        return _select(platform, who, request).review(_ACROSS_PROJECTS_HINT, dry_run=not check)


@operation("POST", "/erasures", Role.OPERATOR, python="_request_erasure(request)")
def request_erasure(
    platform: Platform, who: Identity, request: KeysToErase, until_hidden: bool = True
) -> AcceptedErasure:
    """Hides the keys, and leaves their permanent erasure to a background job."""
    with _private_errors(platform):
        eraser = _select(platform, who, request)
        eraser.review(_ACROSS_PROJECTS_HINT, dry_run=False)
        return eraser.accept(until_hidden=until_hidden)


@operation(
    "POST", "/erasures/resume", Role.OPERATOR, noted=PLATFORM_KIND, python="_resume_erasures()"
)
def resume_erasures(platform: Platform) -> list[str]:
    """Retries the failed erasures now, and returns the IDs of all that are pending."""
    return requests.retry_now(platform.home)


@operation("POST", "/erasures/readmit", Role.OPERATOR, python="_readmit(entity, keys)")
def readmit(platform: Platform, who: Identity, request: EntityKeys) -> Readmission:
    """Accepts erased keys' rows without times again. Their earlier events still stay out."""
    with _private_errors(platform):
        return readmit_keys(scope_to_caller(platform, who), request.entity, request.subject)


@operation("POST", "/erasures/forget-lost", Role.OPERATOR, python="_forget_lost_keys()")
def forget_lost_keys(platform: Platform) -> list[str]:
    """Stops keeping out the keys whose secret has been lost, and returns their entities."""
    return remembering.forget_lost_keys(platform)


@operation("GET", "/erasures/states", Role.OPERATOR, python="_erasure_states()")
def erasure_states(platform: Platform) -> list[ErasureStatus]:
    """Lists erasures and their states, newest first."""
    return requests.list_erasures(platform.home)


@operation("GET", "/erasures/{id}", Role.OPERATOR, python="_erasure_progress(id)")
def erasure_progress(platform: Platform, id: str) -> ErasureProgress:
    """Returns an erasure's proof once it has ended, or the error of its last attempt."""
    if request := read_pending(platform.home).requests.get(id):
        refuse_during_handover(platform.home)  # this cluster will not start it
        return {"error": request.error, "result": None}
    if id not in (path.stem for path in platform.home.erasures.glob("*.json")):
        raise NotFound(f"erasure {id!r} not found", "Run: tondo features erasures")
    return {"error": "", "result": await_confirmations(platform, read_result(platform.home, id))}


def _select(platform: Platform, who: Identity, request: KeysToErase) -> Eraser:
    scoped = scope_to_caller(platform, who)
    eraser = Eraser(scoped, request.include, request.exclude, request.across_projects)
    eraser.select(request.entity, request.subject)
    return eraser


@contextmanager
def _private_errors(platform: Platform) -> Iterator[None]:
    """Keeps error messages, which may quote a key, out of the audit log and the API's log."""
    try:
        with audit_failures(platform):
            yield
    except Exception as error:
        if isinstance(error, TondoError) and not isinstance(error, WrappedError):
            raise
        message = f"the erasure request failed with {type(error).__name__}"
        _log.error("%s\n%s", message, "".join(traceback.format_tb(error.__traceback__)))
        raise TondoError(message, "For the traceback, run: tondo logs") from error
