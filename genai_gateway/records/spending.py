"""Aggregates spending from the audit log by caller, model and day."""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import orjson

from tondo.genai_gateway.clock import SECOND
from tondo.genai_gateway.conversation import Json

GROUP_COLUMNS = ("day", "project", "key", "user", "model", "served")
"""The columns that spending can be grouped by. ``served`` is the provider and its model."""
_SUM_COLUMNS = ("requests", "input_tokens", "output_tokens", "nano_usd")
_DAY = 86_400 * SECOND
_CHUNK_BYTES = 32 * 1024 * 1024
_SCHEMA_SQL = f"""
create table if not exists read_until (file text primary key, place integer not null);
create table if not exists spent (
    {", ".join(f"{key} {'integer' if key == 'day' else 'text'} not null" for key in GROUP_COLUMNS)},
    {", ".join(f"{name} integer not null" for name in _SUM_COLUMNS)},
    primary key ({", ".join(GROUP_COLUMNS)})
) without rowid;
"""
_UPSERT_SQL = f"""
insert into spent values ({", ".join("?" * (len(GROUP_COLUMNS) + len(_SUM_COLUMNS)))})
on conflict do update set {", ".join(f"{name} = {name} + excluded.{name}" for name in _SUM_COLUMNS)}
"""


class SpendingStore:
    """Spending totals, stored in SQLite and updated incrementally from the audit log.

    Only new records are read, so the log's size does not matter and old files can be deleted.
    """

    def __init__(self, path: Path, audit_folder: Path) -> None:
        self._path = path
        self._audit_folder = audit_folder

    def totals(
        self, group_by: Sequence[str], since: int = 0, projects: Collection[str] | None = None
    ) -> list[Json]:
        """Returns totals grouped by the columns in ``group_by``, highest cost first.

        Totals start on the day that contains ``since`` (UTC µs). Days are numbered from 1970 and
        sorted chronologically. ``projects`` restricts the result to those projects.
        """
        if not self._audit_folder.exists():
            return []
        names = ", ".join(name for name in GROUP_COLUMNS if name in group_by)
        sums = ", ".join(f"sum({name}) as {name}" for name in _SUM_COLUMNS)
        order = f"{'day, ' if 'day' in group_by else ''}nano_usd desc, requests desc"
        where = "day >= ?"
        if projects is not None:
            where += f" and project in ({', '.join('?' * len(projects))})"
        query = f"select {names}, {sums} from spent where {where} group by {names} order by {order}"
        with closing(sqlite3.connect(self._path, timeout=30, isolation_level=None)) as db:
            db.executescript(_SCHEMA_SQL)
            self._catch_up(db)
            db.row_factory = sqlite3.Row
            return [dict(row) for row in db.execute(query, (since // _DAY, *(projects or ())))]

    def _catch_up(self, db: sqlite3.Connection) -> None:
        """Adds new audit log records to the totals."""
        for log_path in sorted(self._audit_folder.glob("*.jsonl")):
            size = log_path.stat().st_size
            # Reread the offset in the transaction, or two readers could add the same records.
            while self._read_offset(db, log_path) < size:
                db.execute("begin immediate")
                offset = self._read_offset(db, log_path)
                with log_path.open("rb") as log_file:
                    log_file.seek(offset)
                    lines = log_file.read(_CHUNK_BYTES)
                complete_lines = lines[: lines.rfind(b"\n") + 1]
                db.executemany(_UPSERT_SQL, _aggregate_records(complete_lines))
                offset += len(complete_lines)
                db.execute(
                    "insert or replace into read_until values (?, ?)", (log_path.name, offset)
                )
                db.execute("commit")
                if not complete_lines:
                    break

    def _read_offset(self, db: sqlite3.Connection, log_path: Path) -> int:
        row = db.execute("select place from read_until where file = ?", (log_path.name,)).fetchone()
        return int(row[0]) if row else 0


def _aggregate_records(lines: bytes) -> Iterator[tuple[Any, ...]]:
    sums: defaultdict[tuple[Any, ...], list[int]] = defaultdict(lambda: [0] * len(_SUM_COLUMNS))
    for line in lines.splitlines():
        try:
            record = orjson.loads(line)["record"]
            key, usage = (
                (record["at"] // _DAY, *(record[name] for name in GROUP_COLUMNS[1:])),
                record["usage"],
            )
            amounts = 1, usage["input"], usage["output"], record["cost_nano_usd"]
        except orjson.JSONDecodeError, KeyError, TypeError:
            continue  # `tondo llm audit` reports corrupt records
        if not record["model"]:
            continue  # rejected before a model was selected
        sums[key] = [total + amount for total, amount in zip(sums[key], amounts, strict=True)]
    return ((*key, *total) for key, total in sums.items())
