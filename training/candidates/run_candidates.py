"""A training run's candidate plan, and the ranks that its baselines give to relevant items."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.training.dataset import Split
from tondo.training.package.candidates.plan import CandidatePlan
from tondo.training.rows.groups import find_rows
from tondo.training.scoring.metrics import Outcomes

RANK = "__rank"


@dataclass(frozen=True, slots=True, eq=False)
class RunCandidates:
    """A model's candidates, and where its rivals rank the relevant test items.

    Attributes:
        towers: The folder of the two-tower version's package, on the run's driver.
        learned_until: The time (UTC µs) up to which the towers have seen outcomes.
        champion_ranks: None unless the champion has candidates of its own.
        champion_problem: Why the champion's lists could not be made.
    """

    plan: CandidatePlan
    towers: Path = Path()
    learned_until: int | None = None
    popular_ranks: pa.Table | None = None
    champion_ranks: pa.Table | None = None
    champion_problem: str = ""


def rival_outcomes(test: Split, ranks: pa.Table) -> Outcomes:
    """Returns the outcomes of another model's lists, given the ranks of their relevant items."""
    rows = find_rows(test.table, ranks, ranks.drop_columns(RANK).column_names)
    rank = np.append(ranks[RANK], np.inf)[rows]
    return Outcomes(test.label, 1 / (1 + rank), test.group, rank=rank)
