"""The bins against which drift is measured."""

from __future__ import annotations

import numpy.typing as npt

from tondo.training.package.baseline import bins_of


def decile_edges(values: npt.ArrayLike) -> tuple[float, ...]:
    """Returns the edges that a package's baseline would have for a reference sample."""
    return bins_of(values).edges
