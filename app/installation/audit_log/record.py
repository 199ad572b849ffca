"""The audit log for operations that do not create a resource or model version.

Any process can append to the log file, one line per finished attempt. Lines are hash-chained, as in
the GenAI Gateway's audit log.

A running attempt is represented by a locked file in ``run/audit/attempts``. If its process dies,
the OS releases the lock, and the next process to use the log records the attempt as interrupted.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, replace
from pathlib import Path
from uuid import uuid4

import orjson

from tondo.app.errors import TondoError, Unavailable
from tondo.app.installation.audit_log.chain_writer import ChainWriter
from tondo.app.installation.audit_log.entries import (
    ACCESS_KIND,
    CANCELLED,
    DONE,
    FAILED,
    FAILED_SUFFIX,
    INTERRUPTED,
    REFUSED,
    RUNNING,
    AuditChange,
    failure_outcome,
    failure_reason,
)
from tondo.app.installation.audit_log.reads import record_reads
from tondo.app.installation.audit_log.refusal_limits import RefusalLimits, request_action
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.work import OperationStore
from tondo.features.system.file_locks import file_lock, is_locked
from tondo.features.system.files import atomic_write
from tondo.serving.refusals import RejectedRequest

PLATFORM_KIND = "Platform"
"""The entry kind for changes to the whole installation."""
MLFLOW_KIND = "MLflow"
"""The entry kind for MLflow objects, whose names start with ``<project>/``."""
current_operation_id: ContextVar[str] = ContextVar("tondo_work", default="")
"""The id of the cancelable background job that this process is running."""
_KILLED_REASON = "its process was killed, or its machine went down"
_RECORDED_ATTRIBUTE = "_is_in_audit_log"
_log = logging.getLogger("tondo.record")


@dataclass(slots=True)
class AuditAttempt:
    """A mutable outcome that is recorded when an audited block exits without an exception.

    ``result`` is appended to the entry's details, for information that is only known afterward.
    """

    outcome: str = DONE
    reason: str = ""
    result: str = ""


def record_change(
    platform: Platform, kind: str, name: str, action: str, details: str = "", actor: str = ""
) -> None:
    """Appends a completed change to the audit log. Raises Unavailable if the write fails.

    An ``action`` that ends with " failed" records a failure, with ``details`` as its reason.
    """
    change = AuditChange(platform.clock.now(), actor or whoami(), action, kind, name, details, DONE)
    if action.endswith(FAILED_SUFFIX):
        change = change.as_failure()
    with _translate_os_errors(platform.home, f"{action} {name}"), _lock_log(platform) as log:
        log.append([change.sanitize()])


@contextmanager
def audit_attempt(
    platform: Platform,
    kind: str,
    name: str,
    action: str,
    details: str = "",
    *,
    required: bool = True,
    is_sensitive: bool = False,
) -> Iterator[AuditAttempt]:
    """Records an attempt before the block runs, and its outcome afterward.

    If the attempt cannot be recorded, raises Unavailable without running the block. Pass
    ``required=False`` to log a warning instead, for essential operations such as backups. Pass
    ``is_sensitive`` to record only an error's type when its message may contain personal data.
    """
    change = AuditChange(
        platform.clock.now(), whoami(), action, kind, name, details, RUNNING
    ).sanitize()
    attempt, path = (
        AuditAttempt(),
        _attempts_dir(platform.home) / f"{uuid4().hex}.{current_operation_id.get()}",
    )
    with ExitStack() as stack:
        descriptor = None
        try:
            with (
                _translate_os_errors(platform.home, f"{action} {name}"),
                _lock_log(platform) as log,
            ):
                descriptor = log.begin(path, change, stack)
        except Unavailable as error:
            if required:
                raise
            _log.warning("%s", error.what)
        try:
            yield attempt
        except BaseException as error:
            attempt.outcome = failure_outcome(error)
            attempt.reason = type(error).__name__ if is_sensitive else failure_reason(error)
            mark_recorded(error)
            raise
        finally:
            if descriptor is not None:
                details = ", ".join(filter(None, (change.what, attempt.result)))
                entry = replace(
                    change, what=details, outcome=attempt.outcome, reason=attempt.reason
                )
                _finish_attempt(platform, path, descriptor, entry.sanitize())


def try_record_change(
    platform: Platform, kind: str, name: str, action: str, details: str = ""
) -> None:
    """Appends a change to the audit log, logging a warning instead of raising on failure."""
    try:
        record_change(platform, kind, name, action, details)
    except Unavailable as error:
        _log.warning("%s", error.what)


@contextmanager
def audit_failures(
    platform: Platform, kind: str, name: str, action: str, details: str = ""
) -> Iterator[None]:
    """Records an audit entry if the block fails. Use it when success is audited separately."""
    try:
        yield
    except (TondoError, OSError) as error:
        record_failure(platform, error, kind, name, action, details)
        raise


def record_failure(
    platform: Platform, error: BaseException, kind: str, name: str, action: str, details: str = ""
) -> None:
    """Records a failed attempt unless the error is already in the audit log. Never raises."""
    if is_recorded(error) or not platform.home.root.exists():
        return
    outcome, reason = failure_outcome(error), failure_reason(error)
    change = AuditChange(
        platform.clock.now(), whoami(), action, kind, name, details, outcome, reason
    )
    try:
        with _lock_log(platform) as log:
            log.append_rate_limited([(change.sanitize(), "")])
        mark_recorded(error)
    except OSError as problem:
        _log.warning(
            "cannot write %s %s to the audit log: %s", action, change.sanitize().name, problem
        )


def record_refusals(platform: Platform, refusals: Mapping[RejectedRequest, int]) -> None:
    """Records denied or failed requests and their counts. Raises Unavailable on write errors."""
    now, changes = platform.clock.now(), []
    for (actor, interface, path, details, reason, is_denied), count in refusals.items():
        outcome = REFUSED if is_denied else FAILED
        action = request_action(outcome)
        change = AuditChange(now, actor, action, ACCESS_KIND, path, details, outcome, reason, count)
        changes.append((change.sanitize(), interface))
    with _translate_os_errors(platform.home, "refused requests"), _lock_log(platform) as log:
        log.append_rate_limited(changes)


def append_entries(platform: Platform, changes: Iterable[AuditChange]) -> None:
    """Appends entries of another home's log as they are. Raises Unavailable on write errors."""
    with _translate_os_errors(platform.home, "entries of another home"), _lock_log(platform) as log:
        log.append(changes)


def mark_recorded(error: BaseException) -> None:
    """Marks an error as audited so that callers do not record it a second time."""
    setattr(error, _RECORDED_ATTRIBUTE, True)


def is_recorded(error: BaseException | None) -> bool:
    """Returns whether this error or one of its causes is already in the audit log."""
    return error is not None and (
        hasattr(error, _RECORDED_ATTRIBUTE) or is_recorded(error.__cause__)
    )


def flush_audit_log(platform: Platform, *, is_final: bool = False) -> list[AuditChange]:
    """Flushes interrupted attempts and repeat counts from previous hours to the audit log.

    Returns the entries that are still pending: running attempts and the current hour's repeated
    refusals. Pass ``is_final`` at shutdown to flush those, and repeated reads, too.
    """
    if is_final:
        with suppress(OSError):
            record_reads(platform, {}, is_final=True)
    return _flush_and_snapshot(platform, is_final)[1]


def read_audit_entries(platform: Platform) -> Iterator[AuditChange]:
    """Yields all audit log entries in write order, followed by the pending entries."""
    end, pending_entries = _flush_and_snapshot(platform)
    for position, _, change in read_lines_after(platform.home, 0):
        if end is not None and position > end:
            break  # written after the snapshot, which lists it as pending
        yield change
    yield from pending_entries


def read_lines_after(home: Home, position: int) -> Iterator[tuple[int, str, AuditChange]]:
    """Yields (end offset, hash, entry) for each audit log line after a byte offset."""
    with suppress(FileNotFoundError), home.changes.open("rb") as file:
        file.seek(position)
        for line in file:
            if not line.endswith(b"\n"):
                return  # a partial line, from a concurrent write or a crash
            position += len(line)
            data = orjson.loads(line)
            yield position, data["hash"], AuditChange(**data["record"])


class _AuditWriter(ChainWriter):
    """Writes to the log of changes."""

    def __init__(self, platform: Platform, descriptor: int) -> None:
        super().__init__(descriptor)
        self._platform = platform

    def append_rate_limited(
        self, changes: Iterable[tuple[AuditChange, str]], *, is_final: bool = False
    ) -> None:
        """Appends (entry, interface) pairs, subject to the rate limits in ``RefusalLimits``."""
        limits = _read_limits(self._platform.home)
        old_state, lines = limits.to_json(), limits.advance(self._platform.clock.now())
        for change, interface in changes:
            lines += limits.add(change, interface)
        if is_final:
            lines += limits.take_pending()
        if (new_state := limits.to_json()) != old_state:
            path = _limits_file(self._platform.home)
            path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            with atomic_write(path) as temp_path:
                temp_path.write_bytes(new_state)
                self.append(lines)

    def begin(self, path: Path, change: AuditChange, stack: ExitStack) -> int:
        """Creates the file for a running attempt and returns its descriptor.

        The file stays locked until ``stack`` is closed.
        """
        self.append_abandoned_attempts()
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        descriptor = stack.enter_context(file_lock(path, mode=0o600))
        os.lseek(descriptor, 0, os.SEEK_END)
        _write_state(descriptor, change)
        return descriptor

    def append_abandoned_attempts(self) -> None:
        """Moves abandoned attempts, whose files are no longer locked, into the log."""
        for path, change, is_running in _scan_attempt_files(self._platform.home):
            if not is_running:
                self.append([change] if change else [])
                path.unlink()


@contextmanager
def _lock_log(platform: Platform) -> Iterator[_AuditWriter]:
    platform.home.make()
    platform.home.changes.parent.mkdir(exist_ok=True)
    with file_lock(platform.home.changes, mode=0o600) as descriptor:
        yield _AuditWriter(platform, descriptor)


@contextmanager
def _translate_os_errors(home: Home, subject: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        reason = error.strerror or error
        message = f"{subject}: cannot write to the audit log {home.changes}: {reason}"
        raise Unavailable(message, "Nothing was changed. Free some disk space.") from error


def _finish_attempt(platform: Platform, path: Path, descriptor: int, change: AuditChange) -> None:
    """Moves a finished attempt into the log. Never raises, as the operation has already run."""
    try:
        with _lock_log(platform) as log:
            if change.outcome == REFUSED:
                log.append_rate_limited([(change, "")])
            else:
                log.append([change])
            path.unlink(missing_ok=True)
    except OSError as error:
        _log.warning(
            "cannot write %s %s to the audit log yet: %s", change.action, change.name, error
        )
        with suppress(OSError):
            _write_state(descriptor, change)  # the next writer will append it


def _flush_and_snapshot(
    platform: Platform, is_final: bool = False
) -> tuple[int | None, list[AuditChange]]:
    """Flushes the log; returns its end offset (None if unknown) and the pending entries."""
    if not (_attempts_dir(platform.home).parent.exists() and platform.home.changes.exists()):
        return None, []
    try:
        with _lock_log(platform) as log:
            log.append_abandoned_attempts()
            log.append_rate_limited([], is_final=is_final)
            return log.end, _pending_entries(platform.home)
    except OSError:  # a full or read-only disk must not prevent reads
        return None, _pending_entries(platform.home)


def _pending_entries(home: Home) -> list[AuditChange]:
    attempts = [change for _, change, _ in _scan_attempt_files(home) if change]
    return [*attempts, *_read_limits(home).pending_entries()]


def _scan_attempt_files(home: Home) -> Iterator[tuple[Path, AuditChange | None, bool]]:
    """Yields (path, entry, is_running) per attempt file. The entry is None if it is incomplete."""
    for path in sorted(_attempts_dir(home).glob("*")):
        is_running, states = is_locked(path), path.read_bytes().split(b"\n")[:-1]
        change = AuditChange(**orjson.loads(states[-1])) if states else None
        if change and change.outcome == RUNNING and not is_running:
            operation_id = path.name.partition(".")[2]
            if operation_id and OperationStore(home.work).was_cancelled(operation_id):
                change = replace(change, outcome=CANCELLED)
            else:
                change = replace(change, outcome=INTERRUPTED, reason=_KILLED_REASON)
        yield path, change, is_running


def _write_state(descriptor: int, change: AuditChange) -> None:
    line = orjson.dumps(change) + b"\n"
    if os.write(descriptor, line) < len(line):
        raise OSError("no space left on device")
    os.fsync(descriptor)


def _read_limits(home: Home) -> RefusalLimits:
    return RefusalLimits.load(_limits_file(home))


def _attempts_dir(home: Home) -> Path:
    return home.run / "audit" / "attempts"


def _limits_file(home: Home) -> Path:
    return home.run / "audit" / "refusals.json"
