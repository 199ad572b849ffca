"""Records of the prediction log, made as a replica makes them."""

from __future__ import annotations

from typing import Any

import pyarrow as pa

from tondo.features.online import Served
from tondo.serving.inputs.degradation import degradation_of
from tondo.serving.inputs.fields import field
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.models.model import Scored, Version
from tondo.serving.prediction_logs.records import Entry, batch, origin_of, packed, read_batch


def kept(*entries: Entry) -> bytes:
    """Entries of one model as one batch."""
    origin = origin_of(entries[0].version, entries[0].plan)
    return batch(origin, [packed(entry) for entry in entries])


def logged(*entries: Entry) -> pa.Table:
    """Entries of one model as they get into the lake."""
    return read_batch(kept(*entries))


def bare(request_id: str, entities: dict[str, Any]) -> Entry:
    """One answer of a model that reads no features."""
    keys = tuple(field(name, _DTYPES[type(value)]) for name, value in entities.items())
    plan = RequestShape("svc", keys, (), (), (), (), frozenset(), False)
    served = [Served([], [], [], {})]
    scored = Scored([0.5], served, degradation_of((), served))
    return Entry(request_id, Version("m", 1), plan, [entities], 0, scored, 1)


_DTYPES = {str: "str", int: "int"}
