"""Limits the CPU time and memory that an ONNX model uses for one row.

ONNX Runtime cannot do that itself. It checks ``RunOptions.terminate`` only between operators, so
not during a large product, nor in a loop with an empty body. Its arena limit applies to all models
of a process together. So these limits are the operating system's, and belong in a child process.
"""

from __future__ import annotations

import resource
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from time import process_time

import psutil

from tondo.features.errors import DamagedData
from tondo.training.package.arrays import Matrix
from tondo.training.package.operating_system import limit_resources
from tondo.training.package.runtimes.port import Runtime

MAX_ROW_SECONDS = 10
MAX_ROW_BYTES = 1 << 30
TIME_SIGNAL = signal.SIGPROF
"""The signal that ends a process whose row takes too long."""
TIME_PROBLEM = f"the model needs more than {MAX_ROW_SECONDS} s of CPU time for one row"
MEMORY_PROBLEM = f"the model needs more than {MAX_ROW_BYTES >> 30} GiB of memory for one row"
LIMIT_HINT = "Make the model or its inputs smaller, or load it in a custom_model class."
_ALLOCATION_ERRORS = ("bad_alloc", "Failed to allocate")
_TRIAL_SECONDS = 5
"""The CPU time that one check of a model should spend on trying rows."""
_MIN_TRIAL_ROWS = 2


@contextmanager
def row_time_limit(seconds: float = MAX_ROW_SECONDS) -> Iterator[None]:
    """Ends this process if the block takes too long. CPU time does not grow on a busy machine."""
    signal.setitimer(signal.ITIMER_PROF, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)


@contextmanager
def row_memory_limit() -> Iterator[None]:
    """Makes allocations fail once this process has grown by the limit."""
    usage = psutil.Process().memory_info()
    memory, cpu = (resource.getrlimit(k)[0] for k in (resource.RLIMIT_DATA, resource.RLIMIT_CPU))
    limit_resources(getattr(usage, "data", usage.vms) + MAX_ROW_BYTES, cpu)
    try:
        yield
    finally:
        limit_resources(memory, cpu)


def is_out_of_memory(error: Exception) -> bool:
    """Whether an error of ONNX Runtime means that an allocation failed."""
    return isinstance(error, MemoryError) or any(text in str(error) for text in _ALLOCATION_ERRORS)


def count_affordable_rows(runtime: Runtime, row: Matrix) -> int:
    """Scores a row within the limits, and returns how many rows a check has time to try.

    Raises DamagedData if the row needs too much memory. Call this only in a child process.
    """
    if runtime.is_apart:  # its own process has the limits
        start_ns = runtime.cpu_time_ns()
        runtime.predict(row)
        seconds = (runtime.cpu_time_ns() - start_ns) / 1e9
    else:
        try:
            with row_memory_limit(), row_time_limit():
                start = process_time()
                runtime.predict(row)
                seconds = process_time() - start
        except Exception as error:  # the library's errors have no common base class
            if is_out_of_memory(error):
                raise DamagedData(MEMORY_PROBLEM, LIMIT_HINT) from error
            raise
    return max(int(_TRIAL_SECONDS / max(seconds, 1e-6)), _MIN_TRIAL_ROWS)
