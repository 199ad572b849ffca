"""Ray rotates an actor's calls among threads, each of which has a heap of its own."""

import subprocess
import sys

import pytest

PROGRAM = """
from concurrent.futures import ThreadPoolExecutor
import psutil
from tondo.features.system.operating_system import limit_memory_per_thread

limit_memory_per_thread()
before = psutil.Process().memory_info().rss
for thread in [ThreadPoolExecutor(1) for _ in range(8)]:
    thread.submit(lambda: len(b"x" * (20 << 20))).result()
print((psutil.Process().memory_info().rss - before) >> 20)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="it configures glibc")
def test_threads_do_not_keep_what_they_have_freed():
    assert int(subprocess.check_output([sys.executable, "-c", PROGRAM])) < 20
