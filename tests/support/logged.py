"""Records of the prediction log, made as a replica makes them."""

from __future__ import annotations

from typing import Any

import pyarrow as pa

from tondo.features.online.blocks import ServedBlock
from tondo.features.online.served import Served
from tondo.serving.inputs.degradation import compute_degradation
from tondo.serving.inputs.fields import compile_field
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.models.model import RespondingVersion, ScoreResult
from tondo.serving.prediction_logs.records import (
    PredictionEntry,
    build_batch_origin,
    pack_batch,
    pack_entry,
)
from tondo.serving.prediction_logs.tables import read_batch


def kept(*entries: PredictionEntry) -> bytes:
    """Entries of one model as one batch."""
    origin = build_batch_origin(entries[0].version, entries[0].plan)
    return pack_batch(origin, [pack_entry(entry) for entry in entries])


def logged(*entries: PredictionEntry) -> pa.Table:
    """Entries of one model as they get into the lake."""
    return read_batch(kept(*entries))


def bare(request_id: str, entities: dict[str, Any]) -> PredictionEntry:
    """One answer of a model that reads no features."""
    keys = tuple(compile_field(name, _DTYPES[type(value)]) for name, value in entities.items())
    plan = RequestShape("svc", keys, (), (), (), (), frozenset(), False)
    served = ServedBlock.from_rows([Served([], [], [], {})])
    scored = ScoreResult([0.5], served, compute_degradation((), served))
    return PredictionEntry(request_id, RespondingVersion("m", 1), plan, [entities], 0, scored, 1)


_DTYPES = {str: "str", int: "int"}
