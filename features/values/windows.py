"""Window arithmetic: hops and floors (docs/reference/semantics.md, section 2)."""

from __future__ import annotations

import numpy as np
import numpy.typing as npt

from tondo.features.durations import DAY, HOUR, MILLISECOND, MINUTE, SECOND

STANDARD_HOPS = (
    DAY,
    HOUR,
    5 * MINUTE,
    MINUTE,
    10 * SECOND,
    SECOND,
    100 * MILLISECOND,
    10 * MILLISECOND,
    MILLISECOND,
)


def default_hop(window: int) -> int:
    """Returns the largest standard hop (µs) up to 1/12 of the window, but at least 1 ms."""
    return next((hop for hop in STANDARD_HOPS if hop * 12 <= window), MILLISECOND)


def resolve_hop(window: int, view_hop: int | None) -> int:
    """Returns the view's hop if it is set, and otherwise the window's default hop."""
    return view_hop or default_hop(window)


def floor_to_hop[Time: (int, npt.NDArray[np.int64])](time: Time, hop: int) -> Time:
    """Rounds ``time`` down (toward negative infinity) to a multiple of ``hop``."""
    return time // hop * hop


def window_start[Time: (int, npt.NDArray[np.int64])](time: Time, window: int, hop: int) -> Time:
    """Returns the start of the window that ends at ``time``: ``floor(time - window, hop)``."""
    return floor_to_hop(time - window, hop)
