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


def encode_index(index: ItemIndex) -> pa.Buffer:
    """Returns the file's content."""
    rows, metadata = index.items.append_column("__vector", _to_lists(index.vectors)), {}
    if index.approximate:
        clusters = index.approximate.clusters
        rows = rows.append_column("__cluster", pa.array(clusters.members))
        rows = rows.append_column("__code", _to_lists(clusters.codes))
        metadata = {
            "centers": clusters.centers.tobytes(),
            "levels": clusters.levels.tobytes(),
            "effort": orjson.dumps([clusters.count, clusters.scanned, clusters.shortlist]),
        }
    sink = pa.BufferOutputStream()
    with pa.ipc.new_file(sink, rows.schema.with_metadata(metadata)) as writer:
        writer.write_table(rows)
    return sink.getvalue()


def decode_index(plan: CandidatePlan, content: pa.Buffer) -> ItemIndex:
    """Opens a file's content. Raises DamagedData."""
    try:
        rows = pa.ipc.open_file(content).read_all().combine_chunks()
        rows.validate(full=True)
        vectors, search = _to_matrix(rows["__vector"], np.float32), None
        if metadata := rows.schema.metadata:
            # FAISS trusts these shapes, and an exported file may come from anyone.
            total, width = vectors.shape
            centers = np.frombuffer(metadata[b"centers"], np.float32).reshape(-1, width)
            levels = np.frombuffer(metadata[b"levels"], np.float32).reshape(width, LEVELS)
            members = np.asarray(rows["__cluster"], np.uint16)
            codes = _to_matrix(rows["__code"], np.uint8).reshape(total, (width + 1) // 2)
            effort = orjson.loads(metadata[b"effort"])
            if members.max() >= len(centers) or not all(0 < each <= total for each in effort):
                raise ValueError("a number is out of range")
            search = ClusterSearch(Clusters(centers, levels, members, codes, *effort))
        return ItemIndex(plan, rows.select([plan.item, *plan.filter_columns]), vectors, search)
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise damaged_index_error(plan) from error


def damaged_index_error(plan: CandidatePlan) -> DamagedData:
    """Returns the error for an index that cannot be read."""
    return DamagedData(f"the index of {plan.item} is damaged", f"{plan.index_hint} --full")


def _to_lists(matrix: Any) -> pa.Array:
    return pa.FixedSizeListArray.from_arrays(matrix.ravel(), matrix.shape[1])


def _to_matrix(lists: pa.ChunkedArray, dtype: type) -> Any:
    values = lists.chunk(0).flatten() if len(lists) else ()
    return np.asarray(values, dtype).reshape(len(lists), lists.type.list_size)
