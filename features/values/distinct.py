"""Finds the distinct values of NumPy arrays."""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt


def sorted_distinct(*arrays: npt.ArrayLike) -> npt.NDArray[Any]:
    """Like ``np.unique`` or ``np.union1d``, but always by sorting.

    Unless it is asked for more, NumPy uses a hash table, which is up to 100 times slower.
    """
    values = arrays[0] if len(arrays) == 1 else np.concatenate([*map(np.ravel, arrays)])
    return np.unique(values, return_counts=True)[0]
