"""Carries the gateway's audit logs from other nodes to the home, through the state database.

Replicas send chunks of their files, which the head writes at the same offsets. A chunk may
therefore be sent or collected twice. It is deleted only once the home's standby copy has it.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome, uses_servers
from tondo.app.installation.settings import Settings
from tondo.features.durations import MINUTE

if TYPE_CHECKING:
    from tondo.app.installation.postgres_shared import SharedSchema

MIN_RETENTION = 15 * MINUTE
"""Covers a new head that downloaded the standby copy just before the old one replaced it."""
_TABLES_SQL = """
CREATE TABLE chunk (
    file TEXT, start BIGINT, stop BIGINT, sent_at BIGINT NOT NULL, lines BYTEA NOT NULL,
    PRIMARY KEY (file, stop, start)
)
"""


def open_audit_chunks(settings: Settings) -> SharedSchema:
    """Returns a session for ``send_chunk``, which connects when it is first used."""
    from tondo.app.installation.postgres_shared import SharedSchema

    return SharedSchema(settings.state, "tondo_llm_audit", _TABLES_SQL)


def send_chunk(chunks: SharedSchema, file: str, start: int, lines: bytes, now: int) -> None:
    """Stores the lines at offset ``start``, which must follow those sent. Raises Unavailable."""
    with chunks.transaction() as db:
        db.execute(
            b"INSERT INTO chunk VALUES ($1, $2, $3, $4, $5) ON CONFLICT DO NOTHING",
            (file, start, start + len(lines), now, lines),
        )


def collect_gateway_audit(platform: Platform) -> dict[str, int]:
    """Brings the home's logs up to date, and returns the offset reached in each that has chunks.

    Raises Unavailable if the state database is down.
    """
    home = LlmHome.of(platform)
    if (
        not home.config.exists()
        or platform.home.copied.exists()
        or not uses_servers(platform.settings)
    ):
        return {}
    query = b"SELECT start, lines FROM chunk WHERE file = $1 AND stop > $2 ORDER BY start LIMIT 64"
    with closing(open_audit_chunks(platform.settings)) as chunks, chunks.transaction() as db:
        ends = dict(db.execute(b"SELECT file, max(stop) FROM chunk GROUP BY file").fetchall())
        for name, end in ends.items():
            path = home.audit / Path(name).name
            while (size := path.stat().st_size if path.exists() else 0) < end and (
                rows := db.execute(query, (name, size), binary=True).fetchall()
            ):
                _append(path, rows)
    return ends


@contextmanager
def saving_gateway_audit(platform: Platform) -> Iterator[None]:
    """Collects the logs for a block that updates the standby copy, and then deletes old chunks."""
    ends: dict[str, int] = {}
    with suppress(Unavailable):  # the chunks can wait, but the rest of the home should not
        ends = collect_gateway_audit(platform)
    yield
    if ends:
        sent_before = platform.clock.now() - MIN_RETENTION
        with closing(open_audit_chunks(platform.settings)) as chunks, chunks.transaction() as db:
            db.cursor().executemany(
                b"DELETE FROM chunk WHERE file = $1 AND stop <= $2 AND sent_at < $3",
                [(name, end, sent_before) for name, end in ends.items()],
            )


def _append(path: Path, chunks: list[tuple[int, bytes]]) -> None:
    """Needs no lock, because concurrent collectors write the same bytes to the same offsets."""
    path.parent.mkdir(exist_ok=True, mode=0o700)
    with open(os.open(path, os.O_RDWR | os.O_CREAT, 0o600), "r+b") as file:
        for start, lines in chunks:
            size = file.seek(0, os.SEEK_END)
            if size < start:
                # Lost records become one invalid line: verification fails, and the rest counts.
                file.seek(start - 1)
                file.write(b"\n")
            file.write(lines[max(0, size - start) :])
        file.flush()
        os.fsync(file.fileno())
