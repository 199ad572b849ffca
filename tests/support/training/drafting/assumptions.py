"""Panel data with a label that looks ahead."""

from __future__ import annotations

from typing import Any

import numpy as np

from tests.support.training.drafting.structure import days

Random = np.random.Generator


def panel(random: Random, labels: Any) -> dict[str, Any]:
    """Daily rows of machines; ``labels`` has a row for each machine and a column for each day."""
    machine, day = np.indices(labels.shape).reshape(2, -1)
    heat = random.normal(size=labels.size).round(2)
    return {"machine_id": machine, "at": days(day), "heat": heat, "y": labels.ravel()}


def fails_within(random: Random, machines: int, length: int, horizon: int) -> Any:
    """Whether each machine fails, by chance, in the days after each day."""
    failures = random.random((machines, length + horizon)) < 0.4 / horizon
    return np.stack([failures[:, d + 1 : d + 1 + horizon].any(1) for d in range(length)], axis=1)
