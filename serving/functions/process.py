"""A function's process that reports which call it is running while its reply is late."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from tondo.features.errors import FeatureError, is_transient
from tondo.features.online.reads.read_functions import TypedFunction
from tondo.features.system.supervised_process import ProcessInterrupted
from tondo.features.user_code.failures import FunctionUnavailable
from tondo.features.user_code.messages import RowResult
from tondo.features.user_code.process import FunctionProcess

Watcher = Callable[[range | None], None]
"""Receives the row positions of the running call, if any. Raises ProcessEnded to stop it."""


class FunctionRefused(FeatureError):
    """A function cannot load, and a rollout should not wait for that to change."""


class WatchedProcess(FunctionProcess):
    """Calls ``watch`` whenever it checks its limits.

    Raises FunctionUnavailable after a timeout or an outage, and otherwise FunctionRefused.
    """

    def __init__(self, function: TypedFunction, watch: Watcher) -> None:
        self._watch, self._was_interrupted = watch, False
        try:
            super().__init__(*function)
        except FunctionUnavailable as error:
            if self._was_interrupted or is_transient(error.__context__):
                raise
            raise FunctionRefused(error.what, error.hint) from None

    def _check_imports(self, results: Iterable[RowResult]) -> None:
        """Leaves such calls "unavailable", so that a rare branch does not fail other requests."""

    def _check_limits(self) -> None:
        try:
            super()._check_limits()
        except ProcessInterrupted:
            self._was_interrupted = True
            raise
        self._watch(self._read_progress())
