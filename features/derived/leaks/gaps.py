"""Chooses cuts where rows are absent: from a series in an input, or from the output."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from tondo.features.derived.connection import quote
from tondo.features.derived.leaks.profile import Profile
from tondo.features.derived.leaks.tables import Database, fetch_value, input_view, open_tables
from tondo.features.derived.recomputation import RowFiles

_KEYS = 2
_SORTED_ROWS = 500_000


def choose_gap_cuts(inputs: Mapping[str, RowFiles], output: RowFiles, profile: Profile) -> set[int]:
    """Returns a few cuts (µs) for each input with times."""
    names = [name for name, files in inputs.items() if not files.source.has_facts]
    cuts: list[int | None] = []
    with open_tables(inputs, output=output) as db:
        for name in names:
            cuts += _dropped_row_cuts(db, name, profile)
            if len(names) > 1:
                cuts += _series_cuts(db, name, profile)
    return {cut for cut in cuts if cut is not None}


def _key_samples(name: str, profile: Profile) -> Iterator[str]:
    """Yields a subquery for each likely key of an input, with its value as ``__key``."""
    table = profile.inputs[name]
    step = 1 + table.rows // _SORTED_ROWS
    for key in [*map(quote, table.repeated_columns[:_KEYS])] or ["0"]:
        yield f"(SELECT *, {key} AS __key FROM {input_view(name)} WHERE hash({key}) % {step} = 0)"


def _series_cuts(db: Database, name: str, profile: Profile) -> Iterator[int | None]:
    """Yields the end of a gap in a regular series, which code may fill from the next row."""
    for rows in _key_samples(name, profile):
        yield fetch_value(
            db,
            f"""WITH steps AS (
                SELECT __available AS arrival,
                    arrival - lag(__available) OVER (PARTITION BY __key ORDER BY __available) AS gap
                FROM (SELECT DISTINCT __key, __available FROM {rows})),
            usual AS (SELECT median(gap) AS step FROM steps HAVING mad(gap) < step / 10)
            SELECT arrival - 1 FROM (FROM steps, usual WHERE gap > 1.5 * step)
            ASOF JOIN (SELECT __available FROM output) ON arrival > __available
            ORDER BY arrival - __available, 1 LIMIT 1""",
        )


def _dropped_row_cuts(db: Database, name: str, profile: Profile) -> Iterator[int | None]:
    """Yields the time of a row that the output lacks, perhaps because of its key's next row."""
    keys = [key for key in profile.keys if key.input == name and key.column in profile.unique_keys]
    if keys and keys[0].input_column in profile.inputs[name].repeated_columns:
        return  # the output has a row per group, whose key has cuts already
    column, input_column = (keys[0].column, keys[0].input_column) if keys else ("__event",) * 2
    for rows in _key_samples(name, profile):
        yield fetch_value(
            db,
            f"""WITH marked AS (
                SELECT __key, __available,
                    {quote(input_column)} IN (SELECT {quote(column)} FROM output) AS is_kept
                FROM {rows} WHERE __event >= (SELECT min(__event) FROM output))
            SELECT a.__available FROM (FROM marked WHERE is_kept IS NOT TRUE) a
            ASOF JOIN (FROM marked WHERE is_kept) b
                ON a.__key = b.__key AND a.__available < b.__available
            ORDER BY b.__available - a.__available, 1 LIMIT 1""",
        )
