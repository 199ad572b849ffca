"""A model's class that does nothing, and the same for MLServer."""

from __future__ import annotations

from typing import Any

import numpy as np


class Nothing:
    """Answers 0.5 at once."""

    def predict(self, rows: Any) -> Any:
        """A number for each row."""
        return np.full(len(rows), 0.5)
