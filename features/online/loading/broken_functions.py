"""Recognizes a full load in which a function failed for every row."""

from __future__ import annotations

import re

from tondo.features.user_code.call_counts import CallCounts
from tondo.features.user_code.failures import FailureExamples, FunctionUnavailable

_MIN_CALLS = 20
"""Fewer rows may well all be bad data."""


def broken_function_error(
    counts: CallCounts, examples: FailureExamples
) -> FunctionUnavailable | None:
    """Returns an error if a function failed in every one of many calls."""
    for spec, failed in counts.failed.items():
        if failed == counts.rows[spec] >= _MIN_CALLS:
            # The rest of an example can quote a row, and this error may be stored in a status.
            cause = re.match(r"function \S+ (raised \w+)", examples.get(spec.name, ""))
            return FunctionUnavailable(
                f"function {spec.name} {cause[1] if cause else 'failed'} and worked for no row, "
                "so the current version was kept",
                "To see a traceback, join these features. Fix the cause, then materialize again.",
            )
    return None
