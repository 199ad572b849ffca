"""An external table and a stream of the same events, with a real processor."""

from itertools import count

import pyarrow as pa
import pyarrow.parquet as pq

from tests.support.features.memory_log import MemoryLog
from tests.support.features.outside_tables import plan
from tondo import features as f
from tondo.features.durations import DAY
from tondo.features.offline.hybrid.events import HybridEvents
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.join import join_local
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.reader import FeatureReader
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.processor import StreamProcessor
from tondo.features.testing import ManualClock

START, KEYS, TIME = 19_723 * DAY, "abc", pa.timestamp("us", "UTC")
SCHEMA = pa.schema({"id": "string", "k": "string", "x": "int64", "t": TIME, "until": TIME})
_IDS = count()


def event(time, k="a", x=1):
    return {"id": f"e{next(_IDS)}", "k": k, "x": x, "t": time}


def rows(events, until=None):
    return pa.Table.from_pylist([{"until": until} | each for each in events], SCHEMA)


def hybrid_source(at, stream="s", **options):
    schema = {"id": str, "k": str, "x": int, "t": "time"}
    return f.Source("s", at=at, stream=stream, event_time="t", schema=schema, **options)


class HybridWorld:
    """Its values are each key's count, sum and ``extra`` features."""

    def __init__(self, folder, source, *, on_disk=False, extra=()):
        self.folder, self.source, self.clock = folder, source, ManualClock(START)
        features = {"n": f.count(), "total": f.sum(f.col("x")), **dict(extra)}
        self.view = f.FeatureView(
            "v", entity=f.Entity("k", key="k"), source=source, features=features
        )
        self.lake = IcebergLake(folder / "lake", self.clock) if on_disk else MemoryLake(self.clock)
        self.log, self.store, self.plan = MemoryLog(1, self.clock), MemoryStore(), plan(self.view)
        self.open()

    def open(self):
        stores = {"log": self.log, "store": self.store, "lake": self.lake}
        checkpoint = Checkpoint(self.folder / "checkpoint")
        self.processor = StreamProcessor(
            self.source, [self.view], 0, checkpoint=checkpoint, **stores
        )

    def close(self):
        self.processor.close()

    def advance_to(self, time):
        self.clock.advance(time - self.clock.now())

    def send(self, *events):
        self.log.append(0, events)
        self.clock.advance(1)
        self.processor.catch_up(self.log.end(0), self.clock.now())
        self.processor.land()

    def materialize(self, cut=None):
        now, start = self.clock.now(), self.processor.start_head
        return materialize(self.view, self.lake, self.store, cut or now, now=now, start_heads=start)

    def boundary(self):
        events = HybridEvents(self.source, self.lake)
        return events.boundary(events.latest()).time

    def online(self):
        reader = FeatureReader(self.plan, self.store, cache_us=0, clock=self.clock)
        served = reader.read([{"k": k} for k in KEYS], [self.clock.now()] * len(KEYS))
        return [tuple(value or 0 for value in each.values) for each in served]

    def offline(self, time=None):
        times = pa.array([time or self.clock.now()] * len(KEYS), TIME)
        spine, path = pa.table({"k": [*KEYS], "event_time": times}), self.folder / "joined.parquet"
        join_local(self.plan, self.lake, spine, path)
        result = pq.read_table(path).to_pylist()
        return [tuple(row[each.column] or 0 for each in self.plan.outputs) for row in result]


def totals(events):
    """Returns what ``online`` and ``offline`` do if exactly these events count."""
    values = ([each["x"] for each in events if each["k"] == k] for k in KEYS)
    return [(len(each), sum(each)) for each in values]
