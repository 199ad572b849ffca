"""A drafted project: the results of all stages, before anything is written."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from tondo.features.findings import Finding
from tondo.training.drafting.features.views import Features
from tondo.training.drafting.split.stage import Split
from tondo.training.drafting.tables import DraftColumn, Table
from tondo.training.drafting.target.outcomes import Outcome


@dataclass(frozen=True, slots=True, kw_only=True)
class Draft:
    """The label, features and split of a project.

    Attributes:
        name: The name of the label, the model and the deployment.
        description: A sentence that says what the model predicts.
        time: The main table's event time column, or "".
        left_out: The reason for each column that no feature reads, by its name in options.
        suspects: Those of them that may be leaks.
        unused: The reason for each table that is not used.
        scores: How much of the label each column explains alone.
        assumptions: What the score relies on, and the data cannot show.
    """

    name: str
    description: str
    outcome: Outcome
    time: str
    split: Split
    features: Features
    left_out: Mapping[str, str] = field(default_factory=dict)
    suspects: Sequence[str] = ()
    unused: Mapping[str, str] = field(default_factory=dict)
    scores: Mapping[str, float] = field(default_factory=dict)
    findings: Sequence[Finding] = ()
    assumptions: Sequence[str] = ()

    @property
    def main(self) -> Table:
        """The table that the training rows come from."""
        return self.split.table

    def sources(self) -> dict[str, tuple[Table, str]]:
        """Returns the project's tables by name, each with its event time column or ""."""
        sources = {self.main.name: (self.main, self.time)}
        for view in self.features.views:
            table, time = sources.get(view.table.name, (view.table, ""))
            if view.table.name != self.main.name and (
                not time or len(view.table.columns) > len(table.columns)
            ):
                sources[view.table.name] = view.table, view.time or time
        return sources

    def feature_columns(self) -> list[DraftColumn]:
        """Returns the columns that features read."""
        return [
            *self.features.inputs,
            *(column for view in self.features.views for column in view.reads),
        ]
