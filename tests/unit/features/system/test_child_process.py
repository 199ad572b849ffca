"""Children that do not outlive their parent."""

from __future__ import annotations

import asyncio
import subprocess
import sys

import psutil

from tests.support.app.installation import wait_until
from tests.support.paths import ROOT
from tondo.app.cluster.lifecycle.service.processes import is_process_alive
from tondo.features.system.child_process import end_with_parent

PARENT = """
import asyncio
from tondo.features.system.child_process import end_with_parent

async def main():
    await end_with_parent(await asyncio.create_subprocess_exec("sleep", "600"))

asyncio.run(main())
"""


def test_a_child_ends_with_a_killed_parent() -> None:
    """And so does its guard."""
    with subprocess.Popen([sys.executable, "-c", PARENT], cwd=ROOT) as parent:
        children = psutil.Process(parent.pid).children
        try:
            wait_until(lambda: "sh" in {child.name() for child in children()}, 60, "it is guarded")
            both = children()
        finally:
            parent.kill()
    assert len(both) == 2
    wait_until(lambda: not any(map(is_process_alive, both)), 60, "both end")


def test_no_guard_stays_after_its_child() -> None:
    """It would kill whichever process has that id later."""

    async def guarded() -> None:
        await end_with_parent(await asyncio.create_subprocess_exec("true"))

    before = set(psutil.Process().children())
    asyncio.run(guarded())
    assert set(psutil.Process().children()) <= before
