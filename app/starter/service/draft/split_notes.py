"""Tells the user how rows are split, and what the model's score therefore means."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tondo.app.starter.service.draft.ids import has_whole_numbers
from tondo.app.starter.service.draft.measures import count_groups, key_codes
from tondo.app.starter.service.draft.memorizing import MemorizedGroups
from tondo.app.starter.service.draft.source_text import to_literal
from tondo.app.starter.service.draft.tables import Table


def random_split_note(table: Table, split_by: Sequence[str]) -> str:
    """Returns a note that explains a random split on the columns ``split_by``."""
    has_repeats = count_groups(key_codes(table, split_by)) < 0.9 * table.rows
    grouping_clause = (
        f", keeping rows with the same {' and '.join(split_by)} together" if has_repeats else ""
    )
    rows = "new combinations of these values" if has_repeats else "new rows"
    return (
        f"Rows are split at random{grouping_clause}, so the score applies to {rows} from the same "
        "subjects and period. To test on new subjects, add --key COLUMN. To test on later rows, "
        f"add --time COLUMN. Both options accept columns of {table.name}."
    )


def group_split_notes(table: Table, key: Sequence[str], reason: str) -> Iterator[str]:
    """Yields a note that explains a group split. ``reason`` is an optional clause to insert."""
    names = " and ".join(key)
    yield (
        f"Rows with the same {names} stay together{reason}: the model is tested on groups that it "
        "was not trained on. Use --key to choose another column."
    )


def memorization_note(table: Table, finding: MemorizedGroups, *, is_held_out: bool) -> str:
    """Reports trial scores with and without a group split, and how to enable one if needed."""
    key = finding.key
    group_text = f"rows with the same {' and '.join(key)}" if key else "adjacent rows of the file"
    scores = (
        f"trial model explains {finding.planned_score:.0%} of the outcome when {group_text} are in "
        f"both the training and test sets, and {finding.held_out_score:.0%} when they stay "
        "together"
    )
    if is_held_out:
        return f"A {scores}."
    columns = [table.columns[name] for name in key]
    if not key:
        option = "add a column with their subject or timestamp, and pass it to --key or --time"
    elif all(column.has_key_type or has_whole_numbers(column) for column in columns):
        option = f"add --key {','.join(key)}"
    else:
        names = "".join(f"{to_literal(name)}, " for name in key).rstrip()
        option = f"set split=RandomSplit(by=({names})) in model.py"
    return f"Check: a {scores}. The score is too high for unseen groups. To test on them, {option}."
