"""The audit log of reads, which is separate so that reads do not bury the changes.

A home writes one hash-chained file a day, with a random suffix of its own. So a standby region, a
new head and a restored home never continue another home's file, and logs merge by copying files.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from secrets import token_hex

import orjson

from tondo.app.installation.audit_log.chain_writer import ChainWriter
from tondo.app.installation.audit_log.entries import DONE, AuditChange
from tondo.app.installation.audit_log.refusal_limits import RefusalLimits
from tondo.app.installation.home import Home
from tondo.app.installation.stores.installation import Installation
from tondo.app.times import format_time
from tondo.features.durations import HOUR, MINUTE
from tondo.features.system.file_locks import file_lock
from tondo.features.system.files import atomic_write
from tondo.serving.reads import DataRead, ReadCounts

COUNTED_ACTIONS = frozenset({"copy", "download", "inspect", "look up"})
"""Frequent reads, whose repeats share one entry per hour. Each other read has its own."""
_USUAL_DELAY = 10 * MINUTE


def read_log_files(home: Home, since: int = 0) -> list[Path]:
    """Returns the log's files that may have reads since a time (UTC µs), oldest first."""
    first_day = _day(max(since, 0))
    return sorted(path for path in _folder(home).glob("*.jsonl") if path.name >= first_day)


def record_reads(platform: Installation, counts: ReadCounts, *, is_final: bool = False) -> None:
    """Adds reads to the log; with ``is_final``, also the current hour's repeats. Raises OSError."""
    home = platform.home
    if not (home.root if counts else _repeats_file(home)).exists():
        return
    with _lock_log(home) as suffix:
        now, repeats = platform.clock.now(), _load_repeats(home)
        lines = repeats.advance(now)
        for (read, hour), count in counts.items():
            for entry in _to_entries(read, now, count):
                if now > (hour + 1) * HOUR + _USUAL_DELAY:
                    lines.append(replace(entry, at=(hour + 1) * HOUR - 1, reason="reported late"))
                else:
                    lines += repeats.count(entry) if read.action in COUNTED_ACTIONS else [entry]
        lines += repeats.take_pending() if is_final else []
        with atomic_write(_repeats_file(home)) as temp_path:
            temp_path.write_bytes(repeats.to_json())
            if lines:
                _folder(home).mkdir(parents=True, exist_ok=True)
                with file_lock(_folder(home) / f"{_day(now)}{suffix}", mode=0o600) as descriptor:
                    ChainWriter(descriptor).append(lines)


def recorded_reads(home: Home, since: int = 0) -> Iterator[AuditChange]:
    """Yields the reads since a time (UTC µs), including repeats that have no line yet."""

    def snapshot() -> tuple[dict[Path, int], list[AuditChange]]:
        sizes = {path: path.stat().st_size for path in read_log_files(home, since)}
        return sizes, _load_repeats(home).pending_entries()

    sizes, pending = snapshot()
    if _repeats_file(home).exists():
        with suppress(OSError), _lock_log(home):  # so that no repeat is seen twice, or missed
            sizes, pending = snapshot()
    for path, size in sizes.items():
        for line in path.read_bytes()[:size].split(b"\n")[:-1]:  # a crash may leave half a line
            if (record := orjson.loads(line)["record"])["at"] >= since:
                yield AuditChange(**record)
    yield from (entry for entry in pending if entry.at >= since)


def export_recent_reads(platform: Installation) -> dict[str, str]:
    """Returns this home's last two files, for the home that has taken over from it."""
    record_reads(platform, {}, is_final=True)
    with _lock_log(platform.home) as suffix:
        paths = [path for path in read_log_files(platform.home) if path.name.endswith(suffix)]
        return {path.name: path.read_text("utf-8") for path in paths[-2:]}


def import_reads(home: Home, files: Mapping[str, str]) -> None:
    """Stores the result of another home's ``export_recent_reads``. Repeating it has no effect."""
    for name, text in files.items():
        _folder(home).mkdir(parents=True, exist_ok=True)
        with atomic_write(_folder(home) / name, sync=True) as temp_path:
            temp_path.write_text(text, "utf-8")


def _to_entries(read: DataRead, now: int, count: int) -> Iterator[AuditChange]:
    """Yields an entry for the subject, and one for each view, which may be another project's."""
    for subject in (read.subject, *(f"FeatureView/{view}" for view in read.views)):
        kind, name = subject.split("/", 1) if "/" in subject else ("", subject)
        entry = AuditChange(now, read.actor, read.action, kind, name, read.what, DONE, count=count)
        yield entry.sanitize()


@contextmanager
def _lock_log(home: Home) -> Iterator[str]:
    """Locks the log, and yields the suffix of this home's files."""
    path = _repeats_file(home).with_name("reads.id")
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    with file_lock(path, mode=0o600) as descriptor:
        if not (writer_id := os.pread(descriptor, 8, 0)).isalnum():
            os.pwrite(descriptor, writer_id := token_hex(4).encode(), 0)
        yield f"-{writer_id.decode()}.jsonl"


def _load_repeats(home: Home) -> RefusalLimits:
    return RefusalLimits.load(_repeats_file(home))


def _day(time: int) -> str:
    return format_time(time)[:10]


def _folder(home: Home) -> Path:
    return home.changes.with_name("reads")


def _repeats_file(home: Home) -> Path:
    return home.run / "audit" / "reads.json"
