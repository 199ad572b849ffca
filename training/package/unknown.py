"""Marks texts that a model does not know, which it reads as missing values.

The mark is a NaN with a bit set in its payload. Models see a NaN like any other, while drift
monitoring tells it from a missing value without a second pass over the request.
"""

from __future__ import annotations

import numpy as np
import numpy.typing as npt

from tondo.training.package.arrays import Matrix

_BITS = 0x7FC00001
UNKNOWN = float(np.uint32(_BITS).view(np.float32))
"""Conversions between float32 and float64 keep its payload."""


def is_unknown(values: Matrix) -> npt.NDArray[np.bool_]:
    """Which float32 values stand for an unknown text."""
    return np.asarray(values.view(np.uint32) == _BITS)
