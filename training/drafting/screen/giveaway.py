"""The test of whether a column gives away an outcome that is unknown at prediction time.

Being predictive proves nothing: a credit limit is predictive too. So the errors of predicting the
outcome from the column are compared with a reference, which an honest column cannot beat by much.
"""

from __future__ import annotations

import numpy as np

from tondo.training.checks.leaks import quantile_bins
from tondo.training.drafting.profile.measures import group_means
from tondo.training.drafting.tables import Floats, Ints

_STANDARD_ERRORS = 3
_MIN_GAIN = 0.3


def gives_away(errors: Floats, reference: Floats, limit: float = _MIN_GAIN) -> bool:
    """Checks whether the ``gain`` over the reference exceeds ``limit``, and is not chance."""
    sizes = np.nan_to_num(errors + reference)
    if not sizes.any():
        return False
    sizes /= sizes.max()  # so that squares stay finite
    # If a few rows have most of the errors, they are the whole sample.
    count = sizes.sum() ** 2 / (sizes**2).sum()
    chance = 1 - np.exp(-2 * _STANDARD_ERRORS / count**0.5)
    return bool(gain(errors, reference) > max(limit, chance))


def gain(errors: Floats, reference: Floats) -> float:
    """Returns the fraction by which squared errors are below others of the same rows."""
    is_valid = ~np.isnan(errors + reference)
    total = reference[is_valid].sum()
    return float(1 - errors[is_valid].sum() / total) if total else 0.0


def prediction_errors(values: Floats, outcomes: Floats, bins: Ints | None = None) -> Floats:
    """Returns each row's squared error, when a line in each bin of ``values`` predicts outcomes.

    ``outcomes`` may have several columns. The error is NaN if a row alone decides its line.
    """
    bins = quantile_bins(values) if bins is None else bins

    def means(numbers: Floats) -> Floats:
        return group_means(bins, numbers)[bins]

    steps = np.nan_to_num(values - means(values))
    spread = np.sqrt(means(steps**2))
    steps /= np.where(spread > 1e-12 * np.abs(values), spread, np.inf)
    errors = sum(
        (each - means(each) - steps * means(steps * (each - means(each)))) ** 2
        for each in outcomes.reshape(len(values), -1).T
    )
    freedom = 1 - (1 + steps**2) / np.bincount(bins)[bins]  # a row draws its line toward itself
    return np.asarray(errors / np.where(freedom > 1e-6, freedom, np.nan))
