"""Collects the columns and tables that are left out, and lets the user overrule suspicions."""

from __future__ import annotations

import shlex

from tondo.features.findings import Finding
from tondo.training.checks.leaks import LEAK_THRESHOLD
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.options.column_names import option_name
from tondo.training.drafting.screen.evidence import LeakageSample
from tondo.training.drafting.tables import ColumnName, DraftColumn


class UnusableTable(Exception):
    """Raised when a table cannot be used through a join. The message gives the reason."""


class Screening:
    """The decisions so far, by the names that columns have in options.

    Attributes:
        left_out: The reason for each excluded column.
        suspects: The excluded columns that may be leaks.
        scores: How much of the label each remaining column explains alone.
    """

    def __init__(self, evidence: LeakageSample, options: InitOptions) -> None:
        self.evidence = evidence
        self.left_out: dict[str, str] = {}
        self.suspects: list[str] = []
        self.scores: dict[str, float] = {}
        self.findings: list[Finding] = []
        self._options, self._kept = options, set(options.keep)

    def name(self, column: DraftColumn) -> str:
        """Returns the name of a column's origin, as it is written in an option."""
        return option_name(column.origin, self._options.main)

    def is_suspect(self, column: DraftColumn) -> bool:
        """Checks whether a column, or another with the same origin, was excluded as a leak."""
        return self.name(column) in self.suspects

    def exclude(self, column: DraftColumn, reason: str) -> None:
        """Records why a column is left out."""
        self.left_out.setdefault(self.name(column), reason)

    def is_leak(self, column: DraftColumn, reason: str) -> bool:
        """Excludes a column if there is a ``reason``, unless the user keeps it."""
        name = self.name(column)
        if name in self.suspects or not reason:
            return name in self.suspects
        if self.is_table_kept(column.origin[0]) or self._is_kept(column.origin, name, reason):
            return False
        self.suspects.append(name)
        self.left_out[name] = f"{reason}. If it is known in advance, add --keep {shlex.quote(name)}"
        return True

    def reveals_label(self, sample: DraftColumn, limit: float = LEAK_THRESHOLD) -> bool:
        """Excludes a column whose values in the sampled rows predict the label almost perfectly."""
        score = self.evidence.score(sample.floats, is_text=sample.dtype == "str")
        self.scores[self.name(sample)] = max(score, self.scores.get(self.name(sample), 0))
        return self.is_leak(sample, self.evidence.leak_reason(sample, score, limit))

    def is_table_kept(self, table: str) -> bool:
        """Checks whether the user has said that a table's rows are known in advance."""
        return (table, "") in self._kept

    def reject_table(self, table: str, reason: str) -> None:
        """Raises UnusableTable for a table that may leak the label, unless the user keeps it."""
        if not self._is_kept((table, ""), table, reason):
            raise UnusableTable(f"{reason}. If it is known in advance, add --keep {table}")

    def _is_kept(self, origin: ColumnName, name: str, reason: str) -> bool:
        question = f"{name} may be a leak: {reason}. Is it known in advance?"
        if origin not in self._kept and self._options.ask_yes_no(question):
            self._kept.add(origin)
        return origin in self._kept
