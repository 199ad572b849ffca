"""An index as an Arrow file with a row for each item, whose vectors are used without a copy."""

from __future__ import annotations

from typing import Any

import numpy as np
import orjson
import pyarrow as pa

from tondo.features.errors import DamagedData
from tondo.training.package.candidates.clusters import LEVELS, Clusters, ClusterSearch
from tondo.training.package.candidates.index import ItemIndex
from tondo.training.package.candidates.plan import CandidatePlan

_ARRAYS = ("centers", "covariance", "spreads", "levels")


def encode_index(index: ItemIndex) -> pa.Buffer:
    """Returns the file's content."""
    rows, metadata = index.items.append_column("__vector", _to_lists(index.vectors)), {}
    if index.approximate:
        clusters = index.approximate.clusters
        rows = rows.append_column("__cluster", pa.array(clusters.members))
        rows = rows.append_column("__code", _to_lists(clusters.codes))
        metadata = {name: getattr(clusters, name).tobytes() for name in _ARRAYS}
        metadata["effort"] = orjson.dumps([clusters.count, clusters.shortlist, clusters.risk])
    sink = pa.BufferOutputStream()
    with pa.ipc.new_file(sink, rows.schema.with_metadata(metadata)) as writer:
        writer.write_table(rows)
    return sink.getvalue()


def decode_index(plan: CandidatePlan, content: pa.Buffer) -> ItemIndex:
    """Opens a file's content. Raises DamagedData."""
    try:
        rows = pa.ipc.open_file(content).read_all().combine_chunks()
        rows.validate(full=True)
        vectors = _to_matrix(rows["__vector"], np.float32)
        search = ClusterSearch(_read_clusters(rows)) if rows.schema.metadata else None
        return ItemIndex(plan, rows.select([plan.item, *plan.filter_columns]), vectors, search)
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise damaged_index_error(plan) from error


def damaged_index_error(plan: CandidatePlan) -> DamagedData:
    """Returns the error for an index that cannot be read."""
    return DamagedData(f"the index of {plan.item} is damaged", f"{plan.index_hint} --full")


def _read_clusters(rows: pa.Table) -> Clusters:
    """Checks all shapes, because FAISS trusts them and an exported file may come from anyone."""
    metadata, width = rows.schema.metadata, rows["__vector"].type.list_size
    arrays = {name: np.frombuffer(metadata[name.encode()], np.float32) for name in _ARRAYS}
    count, shortlist, risk = orjson.loads(metadata[b"effort"])
    members = np.asarray(rows["__cluster"], np.uint16)
    if members.max() >= len(arrays["spreads"]) or not 0 < count <= shortlist <= len(rows):
        raise ValueError("a number is out of range")
    return Clusters(
        centers=arrays["centers"].reshape(len(arrays["spreads"]), width),
        covariance=arrays["covariance"].reshape(width, width),
        spreads=arrays["spreads"],
        levels=arrays["levels"].reshape(width, LEVELS),
        members=members,
        codes=_to_matrix(rows["__code"], np.uint8).reshape(len(rows), (width + 1) // 2),
        count=count,
        shortlist=shortlist,
        risk=risk,
    )


def _to_lists(matrix: Any) -> pa.Array:
    return pa.FixedSizeListArray.from_arrays(matrix.ravel(), matrix.shape[1])


def _to_matrix(lists: pa.ChunkedArray, dtype: type) -> Any:
    values = lists.chunk(0).flatten() if len(lists) else ()
    return np.asarray(values, dtype).reshape(len(lists), lists.type.list_size)
