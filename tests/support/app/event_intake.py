"""Sources with and without a stream."""

from __future__ import annotations

from tondo.features import Source

TAPS = Source("taps", table="lake.taps", stream="taps", event_time="at", available_at="known",
              event_id="id", partitions=2, bucket_by="card",
              schema={"id": str, "card": str, "at": "time", "known": "time"})  # fmt: skip
STILL = Source("still", table="lake.still", event_time="at", schema={"at": "time"})
