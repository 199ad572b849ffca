"""Builds indexes of products from arrays. A product's key is its row number."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pyarrow as pa

import tondo.features as f
from tondo.features.definitions.library import Library, resolve
from tondo.training.candidates.resolution import resolve_candidates
from tondo.training.definition.candidates import Candidates, Nearest
from tondo.training.package.candidates.index import build_index
from tondo.training.package.candidates.vectors import Encoder

SAME_SHELF = f.ref("product:shelf") == f.ref("page:shelf")


def candidate_plan(where=None, metric="dot", name="ranking", **options):
    columns = {"vec": list[float], "shelf": int}
    schema, fields = {"item_id": int, "ts": "time", **columns}, {"shelves": list[int], **columns}
    product = f.FeatureView(
        "product",
        entity=f.Entity("item", key="item_id", type=int),
        source=f.Source("products", table="lake.products", event_time="ts", schema=schema),
        features={"n": f.count(), **{name: f.last(f.col(name)) for name in columns}},
    )
    page = f.RequestView("page", request=fields, features={name: f.col(name) for name in fields})
    library = Library()
    library.add(f.FeatureService(name, [product, page], **options))
    nearest = Nearest(query="page:vec", items="product:vec", metric=metric)
    candidates = Candidates("item_id", catalog="product:n", nearest=nearest, where=where)
    return resolve_candidates(candidates, resolve(library, name))


def index_of(plan, vectors, shelves=None):
    vectors = np.asarray(vectors, np.float64)
    count, width = vectors.shape
    rows = {
        "item_id": np.arange(count),
        "product__n": np.ones(count, np.int64),
        "product__vec": pa.ListArray.from_arrays(np.arange(count + 1) * width, vectors.ravel()),
        "product__shelf": pa.array([0] * count if shelves is None else shelves, pa.int64()),
    }
    return build_index(plan, pa.table(rows), Encoder(plan.nearest, "item", Path()))
