"""Guesses the cause of a leak from the input rows that the cut removed."""

from __future__ import annotations

from collections.abc import Mapping

from tondo.features.definitions.facts import VALID_FROM_COLUMN
from tondo.features.definitions.sources import Source
from tondo.features.derived.connection import quote
from tondo.features.derived.leaks.comparison import Difference
from tondo.features.derived.leaks.profile import Profile
from tondo.features.derived.leaks.tables import input_view, open_tables
from tondo.features.derived.recomputation import RowFiles


def suggest_fix(
    source: Source,
    inputs: Mapping[str, RowFiles],
    profile: Profile,
    difference: Difference,
    cut: int,
) -> str:
    """Returns the hint for a leak."""
    example = difference.examples[0]
    row = example.expected
    hints = []
    with open_tables(inputs) as db:
        for name, files in inputs.items():
            keys = (key for key in profile.keys if key.input == name)
            key = next((key for key in keys if key.column not in example.columns), None)
            same_key = f"{quote(key.input_column)} = ?" if key else "true"
            [(earlier, later, late)] = db.execute(
                f"""SELECT count(*) FILTER (__available <= {cut}),
                    count(*) FILTER (__available > {cut}),
                    count(*) FILTER (__available > {cut} AND __event <= {row["__available"]})
                FROM {input_view(name)} WHERE {same_key}""",
                [row[key.column]] if key else [],
            ).fetchall()
            if later and files.source.has_facts:
                hints.append(
                    f"Input {name!r} was updated after this row. Join the version that was valid "
                    f"at the time, as in ASOF JOIN {name} ON … AND {source.available_at} >= "
                    f"{name}.{VALID_FROM_COLUMN}."
                )
            elif late:
                hints.append(
                    f"Rows of {name!r} arrive after their event time. Return the latest "
                    f"{files.source.available_at!r} of the rows that each result uses, and name "
                    "that column in available_at=."
                )
            elif later and key and not earlier and example.recomputed is None:
                hints.append(
                    f"This row's {source.available_at!r} is before the first row of {name!r} with "
                    f"its {key.input_column!r}. If you round or shift times, also return the "
                    f"latest unchanged {files.source.available_at!r} that the row uses, and name "
                    "that column in available_at=."
                )
            elif later and key and key.column in profile.unique_keys:
                hints.append(
                    f"Input {name!r} has later rows with the same {key.input_column!r}. If the "
                    f"result uses them, return max({files.source.available_at}) plus the longest "
                    "wait for another row, and name that column in available_at=."
                )
    if not hints or (example.columns and difference.missing > max(1, difference.compared / 2)):
        hints.append(
            "Compute means, ranks, windows and joins only over rows that were available earlier, "
            "not over the whole table. If a row needs later ones, as a session or a daily total "
            "does, set available_at= to a column with the time when no more of them could arrive."
        )
    return " ".join(hints)
