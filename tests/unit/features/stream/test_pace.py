"""A worker that is behind flushes now and then; one that is not, at once."""

from __future__ import annotations

from tondo.features.stream.flush_throttle import FlushThrottle


def test_a_backlog_is_flushed_at_intervals() -> None:
    """Not after every block, but as soon as the time is over, and when nothing is left."""
    time = [10.0]
    pace = FlushThrottle(0.5, lambda: time[0])
    assert not pace.is_due(is_behind=True)
    time[0] += 0.5
    assert pace.is_due(is_behind=True)
    assert not pace.is_due(is_behind=True)
    assert pace.is_due(is_behind=False)
    time[0] += 0.4
    assert not pace.is_due(is_behind=True)
    time[0] += 0.1
    assert pace.is_due(is_behind=True)
