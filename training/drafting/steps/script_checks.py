"""Checks of later files. They are copied into a project's prepare.py."""

from __future__ import annotations

import sys
from pathlib import Path

import pyarrow as pa


def warn(text: str) -> None:
    """Prints a warning."""
    print(f"Check: {text}.", file=sys.stderr)


def check_files(folder: Path, tables: list[str]) -> None:
    """Names the files that are not read, and stops at one such as orders_2025-02.csv."""
    for path in sorted(folder.glob("[!._~]*")):
        stem = path.name.partition(".")[0]
        if stem in tables:
            continue
        name = "_".join("".join(c if c.isalpha() else " " for c in stem).casefold().split())
        if name in tables:
            raise SystemExit(f"{path} would not be read. Move it into the folder {folder / name}.")
        print(f"Not read: {path}, which is not named {' or '.join(tables)}.")


def check_repeats(table: pa.Table, name: str, columns: list[str], expected: int = 0) -> None:
    """Stops if rows are equal in these columns. If some are `expected`, it only warns of more."""
    count = len(table) - len(table.group_by(columns).aggregate([]))
    problem = (
        f"{count:,} of the rows of {name} have the {', '.join(columns)} of another; init found "
        f"{expected:,}. If they are copies or corrections, remove them, or set same={columns} "
        "for read() in prepare.py, so that the last file wins"
    )
    if count and not expected:
        raise SystemExit(f"Error: {problem}. Otherwise pass expected={count} to check_repeats().")
    if count > expected:
        warn(f"{problem}. Now they all count")


def check_groups(parts: dict[Path, pa.Table], keys: list[str]) -> None:
    """Warns if the rows that are added up for one key are in several files."""
    groups = pa.concat_tables(part.group_by(keys).aggregate([]) for part in parts.values())
    groups = groups.drop_null()
    if count := len(groups) - len(groups.group_by(keys).aggregate([])):
        warn(
            f"the files up to {[*parts][-1].name} repeat {count:,} values of {', '.join(keys)}, "
            "whose rows are all added up. If later rows replace earlier ones, remove those"
        )


def check_blanks(table: pa.Table, name: str, column: str) -> None:
    """Warns of rows that lack a key or a time."""
    if count := table[column].null_count:
        warn(f"{count:,} of the rows of {name} have no valid {column}, and do not count")


def check_values(table: pa.Table, name: str, column: str, counted: list[str]) -> None:
    """Warns of values that get no count of their own."""
    if new := sorted(set(table[column].drop_null().unique().to_pylist()) - set(counted)):
        warn(
            f"{name}.{column} has new values, such as {new[:5]}. To count them separately, add "
            "them to prepare.py and definitions.py"
        )
