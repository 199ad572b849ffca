"""The part of the audit log for attempts that leave no new resource or model version.

It is a file to which any process of this installation appends, one line for each attempt that has
ended. Each line has the hash of the one before, as in the audit log of the GenAI Gateway.

Until it ends, an attempt is a file in ``run/audit/attempts`` that its process keeps locked. The
system releases the lock when the process dies, and the next user of the log then appends the
attempt as interrupted.
"""

from __future__ import annotations

import fcntl
import logging
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from uuid import uuid4

import orjson

from tondo.app.errors import TondoError, Unavailable
from tondo.app.installation.audit_log.entries import (
    ACCESS,
    CANCELLED,
    DONE,
    FAILED,
    FAILED_SUFFIX,
    INTERRUPTED,
    REFUSED,
    RUNNING,
    AuditChange,
    outcome_of,
    reason_for,
)
from tondo.app.installation.audit_log.refusal_limits import RefusalLimits, request_action
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.work import OperationStore
from tondo.features.system.files import atomic_write
from tondo.genai_gateway.records.chain import chained_line, last_line
from tondo.serving.refusals import Refusal

PLATFORM = "Platform"
"""The entry kind for changes to the whole installation."""
MLFLOW = "MLflow"
"""The entry kind for MLflow objects, whose names start with ``<project>/``."""
current_work: ContextVar[str] = ContextVar("tondo_work", default="")
"""The id of the cancelable background job that this process is running."""
_KILLED_REASON = "its process was killed, or its machine went down"
_RECORDED_ATTRIBUTE = "_is_in_audit_log"
_log = logging.getLogger("tondo.record")


@dataclass(slots=True)
class Attempt:
    """The outcome to record if an audited block does not raise. The block may modify it.

    ``result`` is appended to the entry's details, for information that is only known afterward.
    """

    outcome: str = DONE
    reason: str = ""
    result: str = ""


def record_change(
    platform: Platform, kind: str, name: str, action: str, what: str = "", actor: str = ""
) -> None:
    """Records a change that has been made. Raises Unavailable if it cannot, as on a full disk.

    An ``action`` that ends with " failed" records a failure, with ``what`` as its reason.
    """
    change = AuditChange(platform.clock.now(), actor or whoami(), action, kind, name, what, DONE)
    if action.endswith(FAILED_SUFFIX):
        change = change.as_failure()
    with _translate_os_errors(platform, f"{action} {name}"), _lock_log(platform) as log:
        log.append([change.sanitize()])


@contextmanager
def audit_attempt(
    platform: Platform,
    kind: str,
    name: str,
    action: str,
    what: str = "",
    *,
    required: bool = True,
    is_sensitive: bool = False,
) -> Iterator[Attempt]:
    """Records an attempt before the block runs, and its outcome afterwards.

    Raises Unavailable instead of running the block if the attempt cannot be recorded. With
    ``required=False`` that is only a warning, for what must always be possible, such as a backup.
    With ``is_sensitive``, only the type of an error is recorded: its text may have personal data.
    """
    change = AuditChange(
        platform.clock.now(), whoami(), action, kind, name, what, RUNNING
    ).sanitize()
    attempt, path = Attempt(), _attempts_dir(platform.home) / f"{uuid4().hex}.{current_work.get()}"
    with ExitStack() as stack:
        descriptor = None
        try:
            with _translate_os_errors(platform, f"{action} {name}"), _lock_log(platform) as log:
                descriptor = log.begin(path, change, stack)
        except Unavailable as error:
            if required:
                raise
            _log.warning("%s", error.what)
        try:
            yield attempt
        except BaseException as error:
            attempt.outcome = outcome_of(error)
            attempt.reason = type(error).__name__ if is_sensitive else reason_for(error)
            mark_recorded(error)
            raise
        finally:
            if descriptor is not None:
                what = ", ".join(filter(None, (change.what, attempt.result)))
                entry = replace(change, what=what, outcome=attempt.outcome, reason=attempt.reason)
                _finish_attempt(platform, path, descriptor, entry.sanitize())


def try_record_change(
    platform: Platform, kind: str, name: str, action: str, what: str = ""
) -> None:
    """Like ``record_change``, but only warns if the change cannot be recorded."""
    try:
        record_change(platform, kind, name, action, what)
    except Unavailable as error:
        _log.warning("%s", error.what)


@contextmanager
def audit_failures(
    platform: Platform, kind: str, name: str, action: str, what: str = ""
) -> Iterator[None]:
    """Records the block only if it fails, for changes whose success leaves its own entry."""
    try:
        yield
    except (TondoError, OSError) as error:
        record_failure(platform, error, kind, name, action, what)
        raise


def record_failure(
    platform: Platform, error: BaseException, kind: str, name: str, action: str, what: str = ""
) -> None:
    """Records that an attempt ended with an error, unless that was done already. Never raises."""
    if is_recorded(error) or not platform.home.root.exists():
        return
    outcome, reason = outcome_of(error), reason_for(error)
    change = AuditChange(platform.clock.now(), whoami(), action, kind, name, what, outcome, reason)
    try:
        with _lock_log(platform) as log:
            log.append_limited([(change.sanitize(), "")])
        mark_recorded(error)
    except OSError as problem:
        _log.warning("%s %s is not in the audit log: %s", action, change.sanitize().name, problem)


def record_refusals(platform: Platform, refusals: Mapping[Refusal, int]) -> None:
    """Records requests that were not carried out, each with its count. Raises Unavailable."""
    now, changes = platform.clock.now(), []
    for (actor, interface, path, what, reason, is_denied), count in refusals.items():
        outcome = REFUSED if is_denied else FAILED
        action = request_action(outcome)
        change = AuditChange(now, actor, action, ACCESS, path, what, outcome, reason, count)
        changes.append((change.sanitize(), interface))
    with _translate_os_errors(platform, "refused requests"), _lock_log(platform) as log:
        log.append_limited(changes)


def mark_recorded(error: BaseException) -> None:
    """Tells outer layers that the audit log has this error already."""
    setattr(error, _RECORDED_ATTRIBUTE, True)


def is_recorded(error: BaseException | None) -> bool:
    """Returns whether this error or one of its causes is already in the audit log."""
    return error is not None and (
        hasattr(error, _RECORDED_ATTRIBUTE) or is_recorded(error.__cause__)
    )


def flush_audit_log(platform: Platform, *, is_final: bool = False) -> list[AuditChange]:
    """Writes interrupted attempts and past hours' repeat counts; returns the pending entries.

    Running attempts and this hour's repeated refusals stay pending. Pass ``is_final`` at shutdown
    to write those repeats too.
    """
    return _snapshot(platform, is_final)[1]


def recorded_changes(platform: Platform) -> Iterator[AuditChange]:
    """The lines of the log in the order in which they were written, then the pending entries."""
    end, pending = _snapshot(platform)
    for position, _, change in lines_after(platform.home, 0):
        if end is not None and position > end:
            break  # it is among the pending ones
        yield change
    yield from pending


def lines_after(home: Home, position: int) -> Iterator[tuple[int, str, AuditChange]]:
    """Yields the end offset, hash and entry for each line after a byte offset."""
    with suppress(FileNotFoundError), home.changes.open("rb") as file:
        file.seek(position)
        for line in file:
            if not line.endswith(b"\n"):
                return  # it is being written, or a crash left half of it
            position += len(line)
            data = orjson.loads(line)
            yield position, data["hash"], AuditChange(**data["record"])


class _AuditWriter:
    """The log and its pending entries, while this process has the lock. Methods raise OSError."""

    def __init__(self, platform: Platform, descriptor: int) -> None:
        self._platform, self._descriptor = platform, descriptor
        self._hash, self.end = last_line(descriptor)

    def append(self, changes: Iterable[AuditChange]) -> None:
        """Appends all of the entries durably, or none."""
        latest, data = self._hash, bytearray()
        for change in changes:
            latest, line = chained_line(latest, asdict(change))
            data += line
        if not data:
            return
        os.ftruncate(self._descriptor, self.end)  # a crash may have left half a line
        if os.pwrite(self._descriptor, data, self.end) < len(data):
            os.ftruncate(self._descriptor, self.end)
            raise OSError("no space left on device")
        os.fsync(self._descriptor)
        self._hash, self.end = latest, self.end + len(data)

    def append_limited(
        self, changes: Iterable[tuple[AuditChange, str]], *, is_final: bool = False
    ) -> None:
        """Appends or counts entries, each with its interface; see ``RefusalLimits``."""
        limits = _read_limits(self._platform.home)
        before, lines = limits.to_json(), limits.advance(self._platform.clock.now())
        for change, interface in changes:
            lines += limits.add(change, interface)
        if is_final:
            lines += limits.take_pending()
        if (after := limits.to_json()) != before:
            path = _limits_file(self._platform.home)
            path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            with atomic_write(path) as temporary:
                temporary.write_bytes(after)
                self.append(lines)

    def begin(self, path: Path, change: AuditChange, held: ExitStack) -> int:
        """Stores a running attempt, and returns its file, which is locked until ``held`` ends."""
        self.append_abandoned()
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
        held.callback(os.close, descriptor)
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        _write_state(descriptor, change)
        return descriptor

    def append_abandoned(self) -> None:
        """Appends the attempts that no process holds any more."""
        for path, change, is_held in _open_attempts(self._platform.home):
            if not is_held:
                self.append([change] if change else [])
                path.unlink()


@contextmanager
def _lock_log(platform: Platform) -> Iterator[_AuditWriter]:
    platform.home.make()
    platform.home.changes.parent.mkdir(exist_ok=True)
    descriptor = os.open(platform.home.changes, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield _AuditWriter(platform, descriptor)
    finally:
        os.close(descriptor)


@contextmanager
def _translate_os_errors(platform: Platform, subject: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        reason = error.strerror or error
        message = f"{subject}: cannot write to the audit log {platform.home.changes}: {reason}"
        raise Unavailable(message, "Nothing was changed. Free some disk space.") from error


def _finish_attempt(platform: Platform, path: Path, descriptor: int, change: AuditChange) -> None:
    """Moves an attempt into the log. Never raises, because its outcome stands either way."""
    try:
        with _lock_log(platform) as log:
            if change.outcome == REFUSED:
                log.append_limited([(change, "")])
            else:
                log.append([change])
            path.unlink(missing_ok=True)
    except OSError as error:
        _log.warning("%s %s is not in the audit log yet: %s", change.action, change.name, error)
        with suppress(OSError):
            _write_state(descriptor, change)  # for the next user of the log


def _snapshot(platform: Platform, is_final: bool = False) -> tuple[int | None, list[AuditChange]]:
    """Flushes the log; returns its end offset (None if unknown) and the pending entries."""
    if not (_attempts_dir(platform.home).parent.exists() and platform.home.changes.exists()):
        return None, []
    try:
        with _lock_log(platform) as log:
            log.append_abandoned()
            log.append_limited([], is_final=is_final)
            return log.end, _pending(platform.home)
    except OSError:  # a full or read-only disk must not keep anybody from reading
        return None, _pending(platform.home)


def _pending(home: Home) -> list[AuditChange]:
    attempts = [change for _, change, _ in _open_attempts(home) if change]
    return [*attempts, *_read_limits(home).pending()]


def _open_attempts(home: Home) -> Iterator[tuple[Path, AuditChange | None, bool]]:
    """Each attempt's file, its entry if that was written fully, and whether a process holds it."""
    for path in sorted(_attempts_dir(home).glob("*")):
        with path.open("rb") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
                is_held = False
            except BlockingIOError:
                is_held = True
            states = file.read().split(b"\n")[:-1]
        change = AuditChange(**orjson.loads(states[-1])) if states else None
        if change and change.outcome == RUNNING and not is_held:
            work = path.name.partition(".")[2]
            if work and OperationStore(home.work).was_cancelled(work):
                change = replace(change, outcome=CANCELLED)
            else:
                change = replace(change, outcome=INTERRUPTED, reason=_KILLED_REASON)
        yield path, change, is_held


def _write_state(descriptor: int, change: AuditChange) -> None:
    line = orjson.dumps(change) + b"\n"
    if os.write(descriptor, line) < len(line):
        raise OSError("no space left on device")
    os.fsync(descriptor)


def _read_limits(home: Home) -> RefusalLimits:
    try:
        return RefusalLimits.from_json(_limits_file(home).read_bytes())
    except (FileNotFoundError, ValueError, KeyError, TypeError):  # a power cut may empty the file
        return RefusalLimits()


def _attempts_dir(home: Home) -> Path:
    return home.run / "audit" / "attempts"


def _limits_file(home: Home) -> Path:
    return home.run / "audit" / "refusals.json"
