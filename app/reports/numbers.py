"""Formats the numbers and times in reports. Rounding never hides a difference."""

from __future__ import annotations

import math
from collections.abc import Sequence

MISSING = "–"


def format_share(count: int, total: int) -> str:
    """Formats a percentage. Only none is 0%, and only all is 100%."""
    if not total:
        return MISSING
    percent = 100 * count / total
    if count and percent < 0.01:
        return "<0.01%"
    if count < total and percent > 99.9:
        return ">99.9%"
    return f"{round(percent, 2 if percent < 1 else 1):g}%"


def format_number(value: float | None, *, signed: bool = False, like: float | None = None) -> str:
    """Formats about four significant digits, or as many decimals as ``like`` would have."""
    if value is None or math.isnan(value):
        return MISSING
    if not value:
        return "0"
    size, sign = max(abs(value), abs(like or 0)), "−" if value < 0 else "+" * signed
    decimals = sum(size < limit for limit in (1, 10, 100, 1_000))
    if size >= 1e12 or size < 0.0005 or not round(value, decimals):
        return f"{sign}{abs(value):.2g}"
    return f"{sign}{abs(value):,.{decimals}f}"


def format_interval(low: float | None, high: float | None, *, signed: bool = True) -> str:
    """Formats a confidence interval."""
    if low is None or high is None:
        return MISSING
    size = max(abs(low), abs(high))
    return " to ".join(format_number(bound, signed=signed, like=size) for bound in (low, high))


def format_pair(before: float, after: float) -> tuple[str, str]:
    """Formats two numbers with enough digits to tell them apart."""
    texts = format_number(before), format_number(after)
    for digits in range(5, 18):
        if before == after or texts[0] != texts[1]:
            break
        texts = f"{before:,.{digits}g}", f"{after:,.{digits}g}"
    return texts


def format_times(times: Sequence[str]) -> list[str]:
    """Shortens RFC 3339 times in UTC to dates or minutes, if that fits all of them."""
    length = 19
    if all(time[11:19] == "00:00:00" for time in times):
        length = 10
    elif len({time[:16] for time in times}) == len(set(times)):
        length = 16
    return [time[:length].replace("T", " ") for time in times]
