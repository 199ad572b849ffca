"""Finds rows that share an id: to drop them from inputs, and to refuse them in a result."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np
import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.derived.connection import quote
from tondo.features.derived.database import column_list, open_database, select_rows
from tondo.features.derived.recomputation import RowFiles
from tondo.features.derived.row_files import read_row_groups, scratch_layout
from tondo.features.errors import BadInput


def drop_duplicates(
    source: Source, paths: Sequence[str], other_paths: Sequence[str], scratch: str
) -> dict[str, list[str]]:
    """Maps each path to files without its duplicates: itself, or copies in ``scratch``.

    ``other_paths`` may have the same ids. The rule is that of ``valid_events``. It looks only at
    rows that were available earlier, so the result also holds for any cut.
    """
    all_rows = RowFiles(source, (*paths, *other_paths))
    ids, available_at = column_list(source.id_columns), f"epoch_us({quote(source.available_at)})"
    order = [source.available_at, source.event_time, *source.deciding_columns(source.columns)]
    window = source.duplicate_window
    replacements = {path: [path] for path in paths}
    with open_database({"all_rows": all_rows, "selected": RowFiles(source, tuple(paths))}) as db:
        scope = f"SEMI JOIN selected USING ({ids})" if other_paths else ""
        (repeated_ids,) = db.execute(f"""
            CREATE TABLE repeated AS
            SELECT {ids} FROM all_rows {scope} GROUP BY ALL HAVING count(*) > 1
        """).fetchone()
        if not repeated_ids:
            return replacements
        # Equal rows are ordered by path, so that calls for different files agree on the winner.
        sorted_rows = RowFiles(source, tuple(sorted(all_rows.paths)))
        db.execute(f"""
            CREATE TABLE duplicates AS SELECT __file, __row
            FROM ({select_rows(sorted_rows, with_positions=True)}) SEMI JOIN repeated USING ({ids})
            QUALIFY {available_at} - lag({available_at}) OVER (
                PARTITION BY {ids} ORDER BY {column_list(order)}, __file, __row
            ) {"IS NOT NULL" if window is None else f"<= {window}"}
        """)
        layout = scratch_layout(scratch, source.columns)
        for (index,) in db.execute("SELECT DISTINCT __file FROM duplicates").fetchall():
            if (path := sorted_rows.paths[index]) in replacements:
                positions = db.execute(f"FROM duplicates WHERE __file = {index}").fetchnumpy()
                copies = layout.write(_read_except(source, path, positions["__row"]))
                replacements[path] = [file.path for file in copies]
    return replacements


def _read_except(source: Source, path: str, positions: Sequence[int]) -> Iterator[pa.Table]:
    start = 0
    for rows in read_row_groups(path, source.columns):
        yield rows.filter(~np.isin(np.arange(start, start + rows.num_rows), positions))
        start += rows.num_rows


def check_unique(columns: Sequence[str], new_rows: RowFiles, retained_rows: RowFiles) -> None:
    """Raises BadInput if a new row has the same values in ``columns`` as any other row."""
    ids = column_list(columns)
    values = ", ".join(f"{quote(name)}::VARCHAR" for name in columns)
    has_id = " AND ".join(f"{quote(name)} IS NOT NULL" for name in columns)
    hint = "Return one row for each id, or add the columns that tell the rows apart to the id."
    hints_by_query = {
        f"new_rows WHERE {has_id} GROUP BY {ids} HAVING count(*) > 1": hint,
        f"retained_rows SEMI JOIN new_rows USING ({ids})": (
            f"One is on a day that was not recomputed, so lookback= may be too short. {hint}"
        ),
    }
    with open_database({"new_rows": new_rows, "retained_rows": retained_rows}) as db:
        for query, hint in hints_by_query.items():
            if row := db.execute(f"SELECT {values} FROM {query} LIMIT 1").fetchone():
                example = ", ".join(f"{n}={value!r}" for n, value in zip(columns, row, strict=True))
                raise BadInput(
                    f"the result for {new_rows.source.name!r} has several rows with {example}", hint
                )
