"""Runs the steps of the erasure commands through the control API."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from time import sleep
from typing import TYPE_CHECKING, Any

from tondo.app.client.calls import Client
from tondo.app.errors import AppError, Conflict, usage

if TYPE_CHECKING:
    from tondo.app.governance.erasure.results import (
        AcceptedErasure,
        ErasureResult,
        ErasureReview,
        ErasureStatus,
        Readmission,
    )
    from tondo.features.definitions.sources import Entity
    from tondo.features.definitions.subject import Subject
    from tondo.features.system.progress import ProgressCallback

_POLL_INTERVAL_S = 1.0


class RemoteEraser:
    """Stands for an ``Eraser`` on the platform's machine."""

    def __init__(
        self,
        client: Client,
        include: Sequence[str] = (),
        exclude: Sequence[str] = (),
        across_projects: bool = False,
    ) -> None:
        self._client = client
        self._request: dict[str, Any] = {
            "include": include,
            "exclude": exclude,
            "acrossProjects": across_projects,
        }

    def select(self, entity: str, read_keys: Callable[[Entity], Subject]) -> Subject:
        """Reads the keys on this machine, so that their file is never uploaded."""
        from tondo.features.definitions.decoding import from_data

        with usage():
            found = self._client._erasable_entity(entity)
            subject = read_keys(from_data(found["definition"]))
        self._request |= {"entity": entity, "keys": sorted(subject.keys)}
        return subject

    def review(self, hint: str, *, dry_run: bool) -> ErasureReview:
        """Returns the plan. Raises Conflict with ``hint`` if it needs ``across_projects``."""
        try:
            with usage():
                return self._client._plan_erasure(self._request, check=not dry_run)
        except Conflict as error:
            if "acrossProjects" in error.hint:
                raise Conflict(error.what, hint) from None
            raise

    def accept(self, *, until_hidden: bool = True) -> AcceptedErasure:
        """Leaves the erasure to the background job."""
        return self._client._request_erasure(self._request, until_hidden=until_hidden)

    def run(self, on_progress: ProgressCallback) -> ErasureResult:
        """Requests the erasure, and waits for the background job's proof."""
        return self._wait(self.accept(until_hidden=False)["proof"]["erasure"], on_progress)

    def resume(self, on_progress: ProgressCallback) -> list[str]:
        """Retries the failed erasures, waits for all pending ones, and returns their IDs."""
        ids = self._client._resume_erasures()
        for erasure_id in ids:
            self._wait(erasure_id, on_progress)
        return ids

    def readmit(self, entity: str, read_keys: Callable[[Entity], Subject]) -> Readmission:
        """Accepts erased keys' rows without times again."""
        keys = sorted(self.select(entity, read_keys).keys)
        return self._client._readmit(entity, [*map(list, keys)])

    def forget_lost(self) -> list[str]:
        """Stops keeping out the keys whose secret has been lost, and returns their entities."""
        return self._client._forget_lost_keys()

    def states(self) -> list[ErasureStatus]:
        """Returns the state of every erasure, newest first."""
        return self._client._erasure_states()

    def _wait(self, erasure_id: str, on_progress: ProgressCallback) -> ErasureResult:
        on_progress(f"waiting for erasure {erasure_id}", 0, 0)
        while True:
            state = self._client._transport.retrying(
                lambda: self._client._erasure_progress(erasure_id)
            )
            if state["result"] is not None:
                return state["result"]
            if state["error"]:
                raise AppError(
                    f"erasure {erasure_id} failed: {state['error'].rstrip('. ')}",
                    "The keys stay hidden. To retry now, run: tondo features erasures --resume",
                )
            sleep(_POLL_INTERVAL_S)
