"""Explains a served prediction using its logged features and model version."""

from __future__ import annotations

from typing import Any

import numpy as np
import orjson
import pyarrow as pa

from tondo.app.data.features import VersionFilter, find_logged_row
from tondo.app.errors import BadInput, DamagedData
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.serving.deployments.results import PredictionExplanation
from tondo.app.times import format_time
from tondo.features.values.naming import did_you_mean
from tondo.serving.models.model import CONSTANT_ARM
from tondo.training.package import Package, load_package
from tondo.training.package.answer import PREDICTION, Answer
from tondo.training.package.contributions import compute_contributions, feature_names

_SCORE_TOLERANCE = 1e-4


def explain(
    platform: MetadataAndLake, request: str, part: str = "", is_visible: VersionFilter | None = None
) -> PredictionExplanation:
    """Returns each feature's contribution to a logged prediction.

    ``request`` is the ``request_id``, with ``/1`` for the second row of a request, and so on.
    ``part`` names a class, target or quantile, and defaults to the most likely class or the first
    output. The contributions and ``base`` add up to ``total``. Raises NotFound if the request is
    not in the log, and DamagedData if the prediction cannot be reproduced.
    """
    row = find_logged_row(platform.lake(), request, is_visible)
    if row["arm"][0].as_py() == CONSTANT_ARM:
        raise BadInput(
            f"request {request!r} got the fallback constant, which no feature influenced",
            "To see why the model failed, run: tondo logs",
        )
    if pa.types.is_list(row[PREDICTION].type):
        raise BadInput("cannot explain an embedding: its individual dimensions have no meaning")
    family, number = row["family"][0].as_py(), row["version"][0].as_py()
    with platform.gallery() as gallery:
        version = gallery.get(family, number)
    package = load_package(platform.artifacts().path(version.digest), version.digest)
    output_spec, runtime = package.manifest.answer, package.open_runtime()
    matrix = package.prepare_table(row)
    scores = runtime.predict(matrix)
    _check_reproducible(request, row, output_spec, scores)
    index = _output_index(output_spec, scores.reshape(-1), part)
    attribution = compute_contributions(package, runtime, matrix)
    source = output_spec.source(attribution.total[0], index)
    values = attribution.values[0, source]
    order = np.argsort(-np.abs(values), kind="stable").tolist()
    names, candidates = feature_names(package), package.manifest.candidates
    keys = orjson.loads(row["entities"][0].as_py())
    return {
        "request": request,
        "model": version.name,
        "item": {name: key for name, key in keys.items() if candidates and name == candidates.item},
        "at": format_time(row["at"].cast(pa.int64())[0].as_py()),
        "answer": output_spec.kind,
        "part": output_spec.names[index] if output_spec.names else "",
        "score": float(scores.reshape(-1)[index]),
        "unit": attribution.unit,
        "total": float(attribution.total[0, source]),
        "base": float(attribution.base[0, source]),
        "error": attribution.error,
        "contributions": [
            {
                "feature": names[column_index],
                "value": _input_value(package, row, column_index),
                "contribution": values[column_index].item(),
            }
            for column_index in order
        ],
    }


def _check_reproducible(request_id: str, row: pa.Table, output_spec: Answer, scores: Any) -> None:
    """Raises DamagedData if the logged features do not reproduce the logged prediction."""
    logged_scores = output_spec.sort_quantiles(output_spec.scores(row.column(PREDICTION)))
    if not np.allclose(logged_scores, scores, rtol=_SCORE_TOLERANCE, atol=_SCORE_TOLERANCE):
        raise DamagedData(
            f"cannot reproduce prediction {request_id!r} from its logged features: got "
            f"{output_spec.to_json(scores)[0]}, not {output_spec.to_json(logged_scores)[0]}",
            "Check whether the prediction log was modified, for example by an erasure.",
        )


def _output_index(output_spec: Answer, scores: Any, output_name: str) -> int:
    """Returns the index of the output to explain."""
    if not output_name:
        return int(scores.argmax()) if output_spec.kind == "classes" else 0
    if output_name not in output_spec.names:
        raise BadInput(
            f"the prediction has no class, target or quantile named {output_name!r}",
            did_you_mean(output_name, output_spec.names, "parts"),
        )
    return output_spec.names.index(output_name)


def _input_value(package: Package, row: pa.Table, index: int) -> Any:
    """Returns a model column's input value, or a name-to-value dict for multiple inputs."""
    outputs = list(dict.fromkeys(package.manifest.columns[index].expr.names()))
    values = {name: row.column(name)[0].as_py(maps_as_pydicts="strict") for name in outputs}
    return values[outputs[0]] if len(outputs) == 1 else values
