"""Coordinates a run with other processes through files in the run's folder.

This also works while the platform is down, when a local run holds the catalog exclusively.
"""

from __future__ import annotations

import signal
import threading
import traceback
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Any

from tondo.app.errors import Cancelled
from tondo.features.system.file_locks import file_lock, is_locked
from tondo.features.system.files import atomic_write, unique_temp_path

SERVED_FEATURES_FILE = "served.parquet"
"""The rows of a run that trained on served features, and thus has no training set."""
_LOCK_FILE, _OUTCOME_FILE = "lock", "end"
_POLL_INTERVAL_S = 0.25


def hold_run_lock(folder: Path) -> AbstractContextManager[object]:
    """Marks the run as active until the block or the process exits."""
    return file_lock(folder / _LOCK_FILE)


def is_run_active(folder: Path) -> bool:
    """Whether the run's process is alive."""
    return is_locked(folder / _LOCK_FILE)


def has_exited(folder: Path) -> bool:
    """Returns whether the run's process started and has since exited."""
    return (folder / _LOCK_FILE).exists() and not is_run_active(folder)


def last_activity_time(folder: Path) -> int:
    """Returns when the run's folder was last modified (UTC µs), or 0 if it is missing."""
    try:
        return folder.stat().st_mtime_ns // 1_000
    except OSError:
        return 0


def claim_outcome(folder: Path, cancelled_by: str = "") -> str:
    """Atomically resolves the race between committing and canceling a run.

    The first caller wins. Returns the user who canceled the run, or "" if the run was committed.
    """
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / _OUTCOME_FILE
    with atomic_write(path, unique_temp_path(path), overwrite=False) as temp_path:
        temp_path.write_text(cancelled_by)
    return path.read_text()


def reopen(folder: Path) -> None:
    """Allows an interrupted or canceled run to resume. The run must not be active."""
    (folder / _OUTCOME_FILE).unlink(missing_ok=True)


def read_canceling_user(folder: Path) -> str:
    """Returns the user who canceled the run, or "" if it was not canceled."""
    try:
        return (folder / _OUTCOME_FILE).read_text()
    except FileNotFoundError:
        return ""


def commit(folder: Path) -> None:
    """Prevents any later cancellation. Call this before registering the version.

    Raises Cancelled if the run is already canceled. Inside ``cancellation_scope``, Ctrl-C is then
    ignored.
    """
    if threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGINT, signal.SIG_IGN)
    if user := claim_outcome(folder):
        raise _cancellation_error(folder, user)


@contextmanager
def cancellation_scope(folder: Path) -> Iterator[None]:
    """Context manager that raises Cancelled in the ``with`` block if the run is canceled.

    Only the main thread can be interrupted. In other threads, the run stops at ``commit``.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    previous_handlers = {
        signum: signal.getsignal(signum) for signum in (signal.SIGINT, signal.SIGUSR1)
    }
    stop_event = threading.Event()

    def handle_signal(signal_number: int, frame: Any) -> None:
        # Ray Train installs its own SIGINT handler, which stops its workers.
        sigint_handler = signal.getsignal(signal.SIGINT)
        if callable(sigint_handler) and sigint_handler is not previous_handlers[signal.SIGINT]:
            with suppress(SystemExit):
                sigint_handler(signal_number, frame)
        raise _cancellation_error(folder, read_canceling_user(folder))

    signal.signal(signal.SIGUSR1, handle_signal)
    watcher = threading.Thread(
        target=_watch_for_cancellation, args=(folder, stop_event), daemon=True
    )
    watcher.start()
    try:
        yield
    finally:
        stop_event.set()
        watcher.join()
        for signum, handler in previous_handlers.items():
            signal.signal(signum, handler)


def as_interruption(folder: Path, error: BaseException) -> BaseException | None:
    """Returns Cancelled or KeyboardInterrupt if an interruption caused the error, or else None."""
    if user := read_canceling_user(folder):
        return _cancellation_error(folder, user)
    return KeyboardInterrupt() if is_interrupt(error) else None


def is_interrupt(error: BaseException) -> bool:
    """Returns whether an error was caused by Ctrl-C or another signal.

    Native code may wrap the interrupt in another exception, and Ray's signal handlers raise
    SystemExit. Any other ``sys.exit`` call counts as a failure.
    """
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, KeyboardInterrupt):
            return True
        if isinstance(cause, SystemExit):
            frames = [frame for frame, _ in traceback.walk_tb(cause.__traceback__)]
            if not frames or frames[-1].f_globals.get("__name__", "").startswith("ray."):
                return True
        cause = cause.__cause__ or cause.__context__
    return False


def _watch_for_cancellation(folder: Path, stop_event: threading.Event) -> None:
    """Polls for cancellation, then signals the main thread, which interrupts blocking calls."""
    main_thread_id = threading.main_thread().ident
    while not stop_event.wait(_POLL_INTERVAL_S):
        if main_thread_id is not None and read_canceling_user(folder):
            signal.pthread_kill(main_thread_id, signal.SIGUSR1)
            return


def _cancellation_error(folder: Path, user: str) -> Cancelled:
    return Cancelled(f"run {folder.name} was cancelled by {user}; no version was registered")
