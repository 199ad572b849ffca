"""A sentinel for unknown categories, which models treat as missing values.

The sentinel is a NaN with a payload bit set. Models see an ordinary NaN, while drift monitoring can
distinguish it from a missing value without a second pass over the request.
"""

from __future__ import annotations

import numpy as np
import numpy.typing as npt

from tondo.training.package.arrays import Matrix

_UNKNOWN_NAN_BITS = 0x7FC00001
UNKNOWN_CATEGORY = float(np.uint32(_UNKNOWN_NAN_BITS).view(np.float32))
"""The NaN that marks an unknown category. Its payload survives float32/float64 casts."""


def is_unknown(values: Matrix) -> npt.NDArray[np.bool_]:
    """Returns a mask of the float32 values that mark an unknown category."""
    return np.asarray(values.view(np.uint32) == _UNKNOWN_NAN_BITS)
