"""A no-op model class for measuring serving overhead."""

from __future__ import annotations

from typing import Any

import numpy as np


class Nothing:
    """A model that always predicts 0.5."""

    def predict(self, rows: Any) -> Any:
        """Returns 0.5 for each row."""
        return np.full(len(rows), 0.5)
