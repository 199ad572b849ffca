"""Points out weak predictions of numbers that the gates let pass."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from tondo.training.package.arrays import Floats

CHAMPION_TOLERANCE = 0.05
"""By how much a target's RMSE may exceed the champion's without a remark."""


def weak_target_remarks(
    names: Sequence[str],
    labels: Floats,
    scores: Floats,
    rival: str,
    rival_scores: Floats,
    tolerance: float = 0,
) -> Iterator[str]:
    """A remark for each target on which the model does not beat its ``rival``."""
    if len(names) < 2:
        return
    errors = (np.sqrt(np.mean((each - labels) ** 2, axis=0)) for each in (scores, rival_scores))
    for name, ours, theirs in zip(names, *errors, strict=True):
        if ours > 0 and ours >= theirs * (1 + tolerance):
            yield (
                f"For the target {name}, its rmse is {ours:.4g}, against {theirs:.4g} for {rival}. "
                "The gates pool all targets, so those with the largest numbers decide: scale the "
                "labels alike, or train a model for each."
            )


def shifted_level_remarks(labels: Floats, scores: Floats) -> Iterator[str]:
    """A remark if the test rows' own mean, which no gate may use, would beat the model."""
    error, spread = np.sqrt(np.mean((scores - labels) ** 2)), labels.std()
    if error > spread > 0:
        yield (
            f"Its rmse of {error:.4g} is worse than the {spread:.4g} of the test rows' own mean. "
            "The label may have shifted since the training rows."
        )
