"""Refresh scripts in which a real process is killed at a random point of a materialization."""

import itertools
import multiprocessing
import os
import signal
import sys
from collections import Counter

import cloudpickle

from tests.support.features.refresh_scripts import RefreshScript
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.online.materialize import materialize

PHASES = (("write_tail", "update_tail"), ("publish",), ("drop",))
COUNTED_CALLS = 2
"""Later calls of a function are not kill points, so that loops over cells do not dominate."""


def materialize_until_killed(arguments):
    """Sends SIGKILL to this process, ``steps`` calls and returns after it enters ``phase``."""
    view, lake, open_store, cut, full, phase, steps = cloudpickle.loads(arguments)
    store, seen = open_store(), Counter()

    def count_step(frame, event, _):
        nonlocal steps
        code = frame.f_code
        if event.startswith("c_") or "features/online/" not in code.co_filename:
            return
        if seen or code.co_name in phase:
            seen[code, event] += 1
            steps -= seen[code, event] <= COUNTED_CALLS
            if steps < 0:
                os.kill(os.getpid(), signal.SIGKILL)

    sys.setprofile(count_step)
    materialize(view, lake, store, cut, now=cut, full=full, scratch=lake.root)


class KillScript(RefreshScript):
    """``open_store`` connects to the store here, and ``open_in_child`` in another process."""

    def __init__(self, seed, lake, open_store, open_in_child):
        super().__init__(seed, lake, open_store())
        self.open_store, self.open_in_child = open_store, open_in_child
        self.phases = itertools.cycle(PHASES)
        self.steps = self.steps | {"crash": 10}

    def crash(self):
        self.load()
        self.now += 1_000
        full, phase = self.rng.random() < 0.3, next(self.phases)
        steps = self.rng.randrange(self.rng.choice([30, 200]))
        arguments = (self.view, self.lake, self.open_in_child, self.now, full, phase, steps)
        context = multiprocessing.get_context("forkserver")
        context.set_forkserver_preload([__name__])
        process = context.Process(
            target=materialize_until_killed, args=[cloudpickle.dumps(arguments)]
        )
        process.start()
        process.join()
        assert process.exitcode in (0, -signal.SIGKILL)
        self.store = self.open_store()  # a client may cache the current version for a moment
        version = self.store.versions(self.name)[0]
        is_published = version.cut == self.now
        if is_published:
            self.remember(version)
        if process.exitcode:
            self.outcomes["killed after publishing" if is_published else "killed before"] += 1


def check_kills(seed, folder, open_store, open_in_child=None):
    lake = IcebergLake(folder / "lake")
    outcomes = KillScript(seed, lake, open_store, open_in_child or open_store).run(70)
    assert {"incremental", "killed before", "killed after publishing"} <= set(outcomes)
