"""The logs that need no server keep what every event log promises."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
from hypothesis import given

from tests.contracts import event_log as promises
from tests.contracts import event_log_erasure as erasure_promises
from tests.contracts.event_log import *  # noqa: F403
from tests.contracts.event_log import Make, Place, closed_afterwards
from tests.contracts.event_log_erasure import *  # noqa: F403
from tests.support.features.memory_log import MemoryLog
from tondo.features.stream.embedded import EmbeddedLog

SEGMENT_BYTES = {"embedded": 64 << 20, "embedded in small segments": 300}


@contextmanager
def in_memory() -> Iterator[Make]:
    """A log in memory: it is gone with whoever made it."""
    yield MemoryLog


@contextmanager
def on_disk(segment_bytes: int) -> Iterator[Make]:
    """A folder for a log with segments of a size."""
    with tempfile.TemporaryDirectory() as folder:
        open_log = partial(EmbeddedLog, Path(folder), segment_bytes=segment_bytes)
        with closed_afterwards(open_log) as make:
            yield make


@pytest.fixture(scope="module", params=["memory", *SEGMENT_BYTES])
def place(request: pytest.FixtureRequest) -> Place:
    """Each implementation in turn."""
    if request.param == "memory":
        return in_memory
    return lambda: on_disk(SEGMENT_BYTES[request.param])


@pytest.fixture(scope="module", params=SEGMENT_BYTES)
def lasting(request: pytest.FixtureRequest) -> Place:
    """Each implementation that outlives its process."""
    return lambda: on_disk(SEGMENT_BYTES[request.param])


test_any_rows_survive = given(promises.BATCHES)(promises.any_rows_survive)
test_erased_are_gone = given(promises.BATCHES, erasure_promises.CHOSEN)(
    erasure_promises.erased_are_gone
)
test_times_lead_to_offsets = given(promises.APPENDS, promises.QUESTIONS)(
    promises.times_lead_to_offsets
)
test_reads_anywhere_agree = given(promises.SIZES, promises.READS)(promises.reads_anywhere_agree)
