"""Tracks excluded columns and lets the user override suspected leaks."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence

from tondo.app.starter.service.draft.guidance import ColumnName, InitOptions
from tondo.app.starter.service.draft.leaks import LeakageSample


class Screening:
    """Collects column exclusions (``left_out``) and notes for the init report.

    ``origins`` maps derived columns to the original columns, whose names appear in the report.
    ``suspects`` lists the columns excluded as leaky or misleading.
    """

    def __init__(
        self,
        main: str,
        evidence: LeakageSample,
        guidance: InitOptions,
        origins: Mapping[ColumnName, ColumnName],
    ) -> None:
        self.evidence = evidence
        self.left_out: dict[str, str] = {}
        self.notes: list[str] = []
        self.suspects: list[str] = []
        self._main, self._guidance, self._origins = main, guidance, origins
        self._warnings: dict[str, str] = {}
        self._kept_columns = set(guidance.keep)

    def origin(self, table: str, name: str) -> ColumnName:
        """Returns the original (table, column) that a column was derived from."""
        return self._origins.get((table, name), (table, name))

    def label(self, table: str, name: str) -> str:
        """Returns a column's name as it is written in a command-line option."""
        table, name = self.origin(table, name)
        return name if table == self._main else f"{table}.{name}".removesuffix(".")

    def is_kept(self, table: str, name: str) -> bool:
        """Checks whether the user explicitly kept a column as a feature."""
        return self.origin(table, name) in self._kept_columns

    def should_keep_table(self, table: str, reason: str) -> bool:
        """Checks whether the user chose to keep a possibly leaky table, prompting if needed."""
        if (table, "") not in self._kept_columns and self._confirm_keep(table, reason):
            self._kept_columns.add((table, ""))
        return (table, "") in self._kept_columns

    def exclude(self, table: str, name: str, reason: str) -> None:
        """Records a column's exclusion reason and removes any warnings about the column."""
        label = self.label(table, name)
        self.left_out.setdefault(label, reason)
        self.notes = [text for text in self.notes if self._warnings.get(text) != label]

    def warn(self, table: str, name: str, text: str) -> None:
        """Adds a note about a column, which is withdrawn if the column is left out later."""
        self._warnings[text] = self.label(table, name)
        self.note(text)

    def exclude_unless_kept(self, table: str, name: str, reason: str) -> bool:
        """Excludes a possible leak unless the user keeps it. Returns True if it is excluded."""
        label = self.label(table, name)
        if label in self.suspects:
            return True
        origin = self.origin(table, name)
        if self._kept_columns & {origin, (origin[0], "")} or self._confirm_keep(label, reason):
            self._kept_columns.add(origin)
            return False
        self.suspects.append(label)
        self.exclude(
            table, name, f"{reason}. If it is known in advance, add --keep {shlex.quote(label)}"
        )
        return True

    def label_aggregate_reason(self, key: Sequence[str]) -> str:
        """Returns the reason for excluding a column that is a total or mean of the label."""
        name = self.evidence.outcome.column.name
        return f"it seems to be computed from {name} across rows with the same {' and '.join(key)}"

    def note(self, text: str) -> None:
        """Adds a note to the report, ignoring empty and duplicate notes."""
        if text and text not in self.notes:
            self.notes.append(text)

    def _confirm_keep(self, label: str, reason: str) -> bool:
        return self._guidance.confirm(f"{label} may be a leak: {reason}. Is it known in advance?")
