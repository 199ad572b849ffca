"""Measures recall, and a replica's CPU time from a request's bytes to its response and its log."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing
from statistics import median
from typing import Any

import faiss
import numpy as np
import orjson
import xgboost

from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.examples.bench.blocks.in_process import cpu_us_per_call
from tondo.examples.bench.recommendations.shop import CANDIDATES, FAMILY, USERS
from tondo.serving.inputs.call import Call
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.monitoring.metrics import NullExporter
from tondo.serving.replica import Replica, tune_interpreter
from tondo.serving.web.access import OpenAccess
from tondo.serving.web.answers import OPERATIONS
from tondo.training.package import Package
from tondo.training.package.arrays import Floats, Ints, Matrix
from tondo.training.package.candidates.index import ItemIndex
from tondo.training.package.runtimes import FILES

PATH, _K, _ROUNDS = f"/v1/models/{FAMILY}/predict", 10, 9
BODIES = [orjson.dumps({"entities": {"user_id": user}, "k": _K}) for user in range(USERS)]


def measure_in_process(platform: Platform, package: Package, users: Floats) -> dict[str, float]:
    """Returns the medians of alternating rounds. ``users`` has the vector for each request."""
    with closing(create_replica(platform, NullExporter())) as replica:
        replica.app.handler.keys = OpenAccess()
        replica.slots.apply(
            DesiredState((DesiredModel(FAMILY, 1, str(package.path), package.digest),))
        )
        recommender, vectors = replica.predictor.model(FAMILY).recommender, users.astype(np.float32)
        assert recommender is not None
        assert recommender.index is not None
        index = recommender.index()
        booster = xgboost.Booster({"nthread": 1}, model_file=package.path / FILES["xgboost"])
        matrices = [_ready_rows(replica, package, user) for user in range(USERS)]
        search, rounds = _bare_search(index, vectors), []
        recalls = _recalls(index, search, vectors)
        tune_interpreter()  # as in every replica
        for _ in range(_ROUNDS):
            request_us = asyncio.run(_time_requests(replica))
            search_us = cpu_us_per_call(search, [*vectors[:, None]])
            trees_us = cpu_us_per_call(
                lambda rows: booster.inplace_predict(rows, validate_features=False), matrices
            )
            rounds.append((request_us, search_us, trees_us, request_us / (search_us + trees_us)))
    names = "request_cpu_us", "search_cpu_us", "xgboost_cpu_us", "cpu_vs_search_and_xgboost"
    medians = map(median, zip(*rounds, strict=True))
    return {**recalls, **dict(zip(names, medians, strict=True))}


def _bare_search(index: ItemIndex, vectors: Matrix) -> Callable[[Matrix], Ints]:
    """Returns one call to FAISS that scans and rescores as many items as a request does."""
    bare: Any = faiss.IndexFlatIP(index.vectors.shape[1])
    bare.add(index.vectors)
    faiss.omp_set_num_threads(1)
    if (search := index.approximate) is not None:
        counts = [
            len(search.clusters.choose(each, CANDIDATES, search.sizes)[0]) for each in vectors
        ]
        search.faiss_index.nprobe = round(sum(counts) / len(counts))
        bare = faiss.IndexRefine(search.faiss_index, bare)
        bare.k_factor = search.clusters.shortlist / CANDIDATES
    return lambda vector: bare.search(vector, CANDIDATES)[1]


def _recalls(index: ItemIndex, bare: Callable[[Matrix], Ints], vectors: Matrix) -> dict[str, float]:
    keys, own, others = index.items["item_id"].to_numpy(), [], []
    for vector in vectors:
        exact = np.argpartition(index.vectors @ vector, -CANDIDATES)[-CANDIDATES:]
        own.append(np.isin(keys[exact], [*index.search(vector, CANDIDATES, (), ())]))
        others.append(np.isin(exact, bare(vector[None])))
    return {"recall_vs_exact": float(np.mean(own)), "search_recall": float(np.mean(others))}


def _ready_rows(replica: Replica, package: Package, user: int) -> Matrix:
    """Returns the very rows that the user's request scores, which are then cached."""
    _, recommend = replica.predictor.model(FAMILY).for_request(CANDIDATES)
    result = recommend([{"user_id": user}], replica.predictor.clock.now())
    if result.degradation.level or len(result.served) != CANDIDATES:
        message = f"a request had {len(result.served)} candidates: {result.degradation.data()}"
        raise Unavailable(message, "Run the benchmark again on an idle machine.")
    return package.prepare([row.values for row in result.served])


async def _time_requests(replica: Replica) -> float:
    def serve_all(bodies: list[bytes]) -> None:
        for body in bodies:
            headers = {b"host": b"localhost", b"content-length": b"%d" % len(body)}
            call = Call(PATH, headers, body, operation=OPERATIONS["predict"])
            call.arguments = {"model": FAMILY}
            replica.app.handler.handle_inline(call, replica.app.admission.weigh(FAMILY, body))
        replica.log.flush()
        replica.inputs.take()

    return cpu_us_per_call(serve_all, [BODIES]) / len(BODIES)
