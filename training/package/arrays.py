"""Type aliases for NumPy arrays."""

from __future__ import annotations

import numpy as np
import numpy.typing as npt

Floats = npt.NDArray[np.float64]
Floats32 = npt.NDArray[np.float32]
Ints = npt.NDArray[np.int64]
Bools = npt.NDArray[np.bool_]
Matrix = Floats32
"""A model's input: one row per prediction, with NaN for missing values.

It is float64 for an imported model whose library reads that; see ``matrix_dtype``.
"""
