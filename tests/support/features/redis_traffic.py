"""Concurrent reads, head writes and refreshes, whose every answer is checked against a formula."""

import random
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.support.features.online_redis import wait_for
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online.provenance import Head, Version

VIEW = "traffic@1"
ENTITIES = range(200)
_PERIOD = 11


def cell_at(entity, step):
    """An entity changes at every eleventh step, and its cell names the last such step."""
    return b"%d:%d" % (entity, step - (step - entity) % _PERIOD)


def changes(since, step):
    """The cells that changed after a step, or all cells if ``since`` is None."""
    return [
        (b"%d" % entity, cell_at(entity, step))
        for entity in ENTITIES
        if since is None or cell_at(entity, since) != cell_at(entity, step)
    ]


class Traffic:
    """A tail is at the step of its version's cut, and a head at the step of its offset."""

    def __init__(self, open_store):
        self._reader, self._streamer, self._loader = (open_store() for _ in range(3))
        self._random = random.Random(0)
        self._stream_lock = threading.Lock()
        self._offset = self._cut = self._published_cut = 0
        self._acknowledged = {}
        self._jobs = []
        self.successes, self.errors = Counter(), []

    def read(self, entities=None):
        entities = entities or self._random.sample(ENTITIES, self._random.choice([1, 1, 20]))
        min_cut, min_offsets = self._published_cut, self._acknowledged.copy()
        results = self._reader.read([(VIEW, b"%d" % entity) for entity in entities], 10**9)
        (version,) = {result.version for result in results}
        assert version.cut >= min_cut
        for entity, result in zip(entities, results, strict=True):
            offset = result.positions[0].offset
            assert offset >= min_offsets.get(version, 1)
            assert result.tail == cell_at(entity, version.cut)
            assert result.heads == (cell_at(entity, offset),)

    def flush(self, *new_versions):
        with self._stream_lock:
            offset = self._offset = self._offset + 1
            for version in (*self._streamer.versions(VIEW), *new_versions):
                cells = changes(self._acknowledged.get(version), offset)
                self._streamer.write_head(version, 0, cells, Head(offset, offset, offset))
                self._acknowledged[version] = offset

    def refresh(self):
        store = self._loader
        self._cut += 1
        version, base = Version(VIEW, self._cut, self._cut, 1), store.versions(VIEW)[:1]
        try:
            if base:
                store.tail_summary(base[0])
                store.update_tail(version, base[0], changes(base[0].cut, version.cut))
        except DamagedData as error:
            self.errors.append(error)
            base = ()
        if not base:
            store.write_tail_parts(version, lambda write: [write(changes(None, version.cut))])
        self.flush(version)
        store.publish(version)
        self._published_cut = version.cut
        for old_version in store.versions(VIEW)[2:]:
            store.drop(old_version)

    def make_progress(self, count=2):
        """Waits until each kind of operation has succeeded ``count`` more times."""
        target = self.successes + Counter(read=count, flush=count, refresh=count)

        def has_progressed():
            for job in self._jobs:
                if job.done():
                    job.result()
            return self.successes >= target

        wait_for(has_progressed)

    @contextmanager
    def running(self):
        """Runs all operations in the background. Afterwards, every entity must be right."""
        stop = threading.Event()

        def repeat(operation, interval_s):
            while not stop.wait(interval_s):
                try:
                    operation()
                    self.successes[operation.__name__] += 1
                except (Unavailable, DamagedData) as error:
                    self.errors.append(error)

        self.refresh()
        with ThreadPoolExecutor(3) as pool:
            schedule = ((self.read, 0.002), (self.flush, 0.02), (self.refresh, 0.05))
            self._jobs = [pool.submit(repeat, *item) for item in schedule]
            try:
                self.make_progress()
                yield self
                self.make_progress()
            finally:
                stop.set()
        for job in self._jobs:
            job.result()
        self.read(ENTITIES)
