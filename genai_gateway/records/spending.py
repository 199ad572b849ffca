"""What was spent by whom, on which model and day: sums of the audit log, with or without limits."""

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

BY = ("day", "project", "key", "user", "model", "served")
"""What spending can be listed by; ``served`` is the provider and its model."""
_SUMS = ("requests", "input_tokens", "output_tokens", "nano_usd")
_DAY = 86_400 * SECOND
_AT_ONCE = 32 * 1024 * 1024
_TABLES = f"""
create table if not exists read_until (file text primary key, place integer not null);
create table if not exists spent (
    {", ".join(f"{name} {'integer' if name == 'day' else 'text'} not null" for name in BY)},
    {", ".join(f"{name} integer not null" for name in _SUMS)},
    primary key ({", ".join(BY)})
) without rowid;
"""
_ADD = f"""
insert into spent values ({", ".join("?" * (len(BY) + len(_SUMS)))})
on conflict do update set {", ".join(f"{name} = {name} + excluded.{name}" for name in _SUMS)}
"""


class Spending:
    """The sums, in a file of their own that follows the audit log.

    Only what the log has gained is read, so its size does not matter, and old files may be removed.
    """

    def __init__(self, path: Path, audit: Path) -> None:
        self._path = path
        self._audit = audit

    def totals(
        self, by: Sequence[str], since: int = 0, projects: Collection[str] | None = None
    ) -> list[Json]:
        """The sums since the day of a time (UTC µs) by some of ``BY``, the highest cost first.

        Days are numbers since 1970, and come in their order. With ``projects``, only those count.
        """
        if not self._audit.exists():
            return []
        names = ", ".join(name for name in BY if name in by)
        sums = ", ".join(f"sum({name}) as {name}" for name in _SUMS)
        order = f"{'day, ' if 'day' in by else ''}nano_usd desc, requests desc"
        where = "day >= ?"
        if projects is not None:
            where += f" and project in ({', '.join('?' * len(projects))})"
        query = f"select {names}, {sums} from spent where {where} group by {names} order by {order}"
        with closing(sqlite3.connect(self._path, timeout=30, isolation_level=None)) as file:
            file.executescript(_TABLES)
            self._follow(file)
            file.row_factory = sqlite3.Row
            return [dict(row) for row in file.execute(query, (since // _DAY, *(projects or ())))]

    def _follow(self, file: sqlite3.Connection) -> None:
        """Adds the records that are new in the log."""
        for log in sorted(self._audit.glob("*.jsonl")):
            size = log.stat().st_size
            # Another reader may add the same records: the place is read where it is written.
            while self._place(file, log) < size:
                file.execute("begin immediate")
                place = self._place(file, log)
                with log.open("rb") as records:
                    records.seek(place)
                    lines = records.read(_AT_ONCE)
                whole = lines[: lines.rfind(b"\n") + 1]
                file.executemany(_ADD, _sums_of(whole))
                place += len(whole)
                file.execute("insert or replace into read_until values (?, ?)", (log.name, place))
                file.execute("commit")
                if not whole:
                    break

    def _place(self, file: sqlite3.Connection, log: Path) -> int:
        found = file.execute("select place from read_until where file = ?", (log.name,)).fetchone()
        return int(found[0]) if found else 0


def _sums_of(lines: bytes) -> Iterator[tuple[Any, ...]]:
    sums: defaultdict[tuple[Any, ...], list[int]] = defaultdict(lambda: [0] * len(_SUMS))
    for line in lines.splitlines():
        try:
            record = orjson.loads(line)["record"]
            of, usage = (record["at"] // _DAY, *(record[name] for name in BY[1:])), record["usage"]
            spent = 1, usage["input"], usage["output"], record["cost_nano_usd"]
        except (orjson.JSONDecodeError, KeyError, TypeError):
            continue  # `tondo llm audit` tells of damaged records
        if not record["model"]:
            continue  # turned away before it asked for one
        sums[of] = [total + more for total, more in zip(sums[of], spent, strict=True)]
    return ((*of, *total) for of, total in sums.items())
