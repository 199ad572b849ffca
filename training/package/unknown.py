"""Marks unknown categories, which a model reads as missing values.

The mark is a NaN with a bit set in its payload. Models see a NaN like any other, while drift
monitoring tells it from a missing value without a second pass over the request.
"""

from __future__ import annotations

import numpy as np
import numpy.typing as npt

from tondo.training.package.arrays import Matrix

_BITS = 0x7FC00001
UNKNOWN = float(np.uint32(_BITS).view(np.float32))
"""The NaN that marks an unknown category. Its payload survives float32/float64 casts."""


def is_unknown(values: Matrix) -> npt.NDArray[np.bool_]:
    """Returns a mask of the float32 values that mark an unknown category."""
    return np.asarray(values.view(np.uint32) == _BITS)
