"""Reviews the rows of a load for what features will not count. Earlier loads are not read."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.algebra.fact_rows import fact_id
from tondo.features.algebra.view import counting, in_time, late, typed_columns
from tondo.features.definitions.facts import HELD_SINCE
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import duration
from tondo.features.offline.events import grouped
from tondo.features.offline.key_spellings import key_spelling_remarks
from tondo.features.offline.known_rows import Mask, Numbers, NumberSet, complete, row_digests
from tondo.features.offline.lake import Condition, Lake

Reader = Callable[[Sequence[str]], Iterable[pa.Table]]
"""Reads some columns of a load, in pieces; it is called several times."""
_READ_ROWS = 500_000
_SHOWN = 5


@dataclass(frozen=True, slots=True)
class Conflicts:
    """How many ids have rows that differ, and the columns in which they do."""

    ids: int = 0
    columns: tuple[str, ...] = ()


def added_rows(
    lake: Lake, table: str, before: int | None, after: int, where: Sequence[Condition] = ()
) -> Reader:
    """A reader of the data files that the snapshot ``after`` has and ``before`` had not."""
    iceberg: Any = lake
    old = (
        {file.path for file in iceberg.files(table, snapshot=before, where=where)} if before else ()
    )
    new = [
        file for file in iceberg.files(table, snapshot=after, where=where) if file.path not in old
    ]

    def read(columns: Sequence[str]) -> Iterator[pa.Table]:
        for files in grouped(new, _READ_ROWS) if new else ():
            yield iceberg.read(table, files, columns=columns, where=where)

    return read


def review(read: Reader, source: Source, views: Sequence[FeatureView]) -> Iterator[str]:
    """Remarks on the rows of a load that are late, lack a key, or contradict each other."""
    yield from late_remarks(read, source)
    for keys in dict.fromkeys(view.entity.keys for view in views):
        if {*keys} <= source.columns.keys():
            count = sum(int((~complete(rows, keys)).sum()) for rows in read(keys))
            if count:
                yield f"features do not count {rows_text(count)} without {' or '.join(keys)}"
    yield from key_remarks(read, source, views, "this load")
    if source.id_columns:
        timely = partial(read_in_time, read, source)
        yield from conflict_remark(
            conflicts_in(timely, source, source.id_columns),
            source.id_columns,
            "the first to become available counts, and of equal times the one with the smallest "
            "values. To choose another, load the corrected rows with --replace",
        )
    yield from review_facts(read, source, views)
    yield from dict.fromkeys(text for view in views for text in tie_remarks(read, source, view))


def key_remarks(
    read: Reader, source: Source, views: Sequence[FeatureView], where: str
) -> Iterator[str]:
    """Remarks on how the text keys and ids of some rows are written."""
    keys = dict.fromkeys([*source.id_columns, *(key for v in views for key in v.entity.keys)])
    if texts := [name for name in keys if source.columns.get(name) == "str"]:
        yield from key_spelling_remarks((rows.select(texts) for rows in read(texts)), where)


def late_remarks(read: Reader, source: Source) -> Iterator[str]:
    """A remark on the rows that the source's ``lateness`` excludes."""
    if source.lateness is None or source.event_time == source.available_at:
        return
    pieces = read([source.event_time, source.available_at])
    if count := sum(int(late(rows, source).sum()) for rows in pieces):
        yield (
            f"{rows_text(count)} became known more than {duration(source.lateness)} after "
            f"{source.event_time} (lateness=), so features do not count them"
        )


def tie_remarks(read: Reader, source: Source, view: FeatureView) -> Iterator[str]:
    """A remark if first() or last() of several columns have to choose between simultaneous rows.

    Each then takes its own extreme value, so that together they may describe no single row.
    """
    ends = (each for each in view.aggregations.values() if each.kind in ("first", "last"))
    columns = {name for each in ends if not each.k and not each.group for name in each.columns()}
    order = (source.event_time, source.available_at, *filter(None, [source.sequence]))
    names = [*dict.fromkeys((*view.entity.keys, *order))]
    compared = [name for name in source.given_columns if name in columns and name not in names]
    if source.has_facts or len(compared) < 2 or not {*names} <= source.columns.keys():
        return
    read_too = [*dict.fromkeys([*source.id_columns, *order])]

    def counted(columns: Sequence[str]) -> Iterator[pa.Table]:
        return (counting(rows, source) for rows in read([*dict.fromkeys([*columns, *read_too])]))

    tied = conflicts_in(counted, source, names, compared)
    if len(tied.columns) > 1:
        yield (
            f"rows with the same {', '.join(view.entity.keys)} and {source.event_time} differ in "
            f"{', '.join(tied.columns[:_SHOWN])}, so first() and last() in {view.name} may take "
            "their values from different rows. Name a column that orders them: sequence= in the "
            "source"
        )


def review_facts(read: Reader, source: Source, views: Sequence[FeatureView]) -> Iterator[str]:
    """Remarks on keys for which one load of facts has different rows."""
    for names in dict.fromkeys(filter(None, map(fact_id, views))):
        if {*names} <= source.columns.keys():
            yield from conflict_remark(
                conflicts_in(read, source, names),
                [name for name in names if name != HELD_SINCE],
                "features use the one with the largest values. To choose another, load a file "
                "with one row for each key",
            )


def read_in_time(read: Reader, source: Source, columns: Sequence[str]) -> Iterator[pa.Table]:
    """Some columns and the times of the rows that are well-formed and not late."""
    times = (source.event_time, source.available_at)
    return (in_time(rows, source) for rows in read([*dict.fromkeys([*columns, *times])]))


def conflict_remark(found: Conflicts, names: Sequence[str], outcome: str) -> Iterator[str]:
    """The remark on conflicts, if there are any. It has no values: no erasure reaches remarks."""
    if found.ids:
        more = ", …" if len(found.columns) > _SHOWN else ""
        values = "1 value" if found.ids == 1 else f"{found.ids:,} values"
        yield (
            f"rows with the same {', '.join(names)} differ in {', '.join(found.columns[:_SHOWN])}"
            f"{more} (duplicates of {values} in one load). Only one whole row is used: {outcome}"
        )


def rows_text(count: int) -> str:
    """``1 row`` or ``1,200 rows``."""
    return f"{count:,} row{'s' * (count != 1)}"


def conflicts_in(
    read: Reader, source: Source, names: Sequence[str], compared: Sequence[str] = ()
) -> Conflicts:
    """Finds rows that agree in the columns ``names`` but not in the ``compared``, by default all.

    The other columns are only read if ids repeat. Rows with a null in their id are not compared.
    """
    seen, repeated, has_repeats = NumberSet(), NumberSet(), False
    for rows in read(names):
        ids = column_digests(rows.filter(pa.array(complete(rows, names))), source, names)
        again = ids[~_add_new(seen, ids)]
        repeated.add(again)
        has_repeats |= bool(len(again))
    if not has_repeats:
        return Conflicts()
    others = compared or [name for name in source.given_columns if name not in names]
    seen, differing, count = NumberSet(), NumberSet(), 0
    values, columns = {name: NumberSet() for name in others}, set[str]()
    for rows in read([*names, *others]):
        rivals = rows.filter(pa.array(repeated.has(column_digests(rows, source, names))))
        ids = column_digests(rivals, source, names)
        is_repeat = ~_add_new(seen, ids)
        for name, known in values.items():
            differs = _add_new(known, column_digests(rivals, source, [*names, name])) & is_repeat
            if differs.any():
                columns.add(name)
                count += int(_add_new(differing, ids[differs]).sum())
    return Conflicts(count, tuple(name for name in others if name in columns))


def column_digests(rows: pa.Table, source: Source, names: Sequence[str]) -> Numbers:
    """A 64-bit digest of these columns for each row."""
    return np.asarray(row_digests([*typed_columns(rows, source, names).values()])[0])


def _add_new(known: NumberSet, numbers: Numbers) -> Mask:
    """Adds numbers to a set; true for the first occurrence of each that it did not have."""
    is_new = np.zeros(len(numbers), dtype=bool)
    is_new[np.unique(numbers, return_index=True)[1]] = True
    is_new &= ~known.has(numbers)
    known.add(numbers[is_new])
    return is_new
