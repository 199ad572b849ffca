"""Counts error and NaN values, which are easy to miss in a result table."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.batch.kernel import PointInTimeFeatures
from tondo.features.user_code.failures import FailureExamples


@dataclass(frozen=True, slots=True)
class BadValueCounts:
    """Counts of error and NaN values, and coarsely rounded features, by ``view:feature``."""

    errors: Counter[str] = field(default_factory=Counter)
    nans: Counter[str] = field(default_factory=Counter)
    coarse: set[str] = field(default_factory=set)
    failures: FailureExamples = field(default_factory=dict)

    def __bool__(self) -> bool:
        return bool(self.errors or self.nans or self.coarse or self.failures)

    def count(self, view: str, features: PointInTimeFeatures) -> None:
        """Counts the errors and NaNs in a view's computed features."""
        self.coarse.update(f"{view}:{name}" for name in features.coarse)
        for name, mask in features.errors.items():
            if error_count := int(np.count_nonzero(mask)):
                self.errors[f"{view}:{name}"] += error_count
        for name, values in features.columns.items():
            if pa.types.is_floating(values.type) and (nan_count := pc.is_nan(values).true_count):
                self.nans[f"{view}:{name}"] += nan_count

    def update(self, *others: BadValueCounts) -> None:
        """Merges the counts from ``others`` into this instance."""
        for other in others:
            self.errors.update(other.errors)
            self.nans.update(other.nans)
            self.coarse.update(other.coarse)
            self.failures.update(other.failures | self.failures)
