"""Reads the evaluation that was stored with a version."""

from __future__ import annotations

from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.inspection.results import InputImportance, SegmentMetrics, VersionEvaluation
from tondo.features.findings.results import convert_stored
from tondo.training.evaluation_page.numbers import check_format, sort_by_importance
from tondo.training.evaluation_page.results import PageNumbers, SegmentSize
from tondo.training.gallery import ModelVersion
from tondo.training.package.package import read_json


def read_evaluation(platform: MetadataStores, version: ModelVersion) -> PageNumbers:
    """Returns the data of a version's evaluation page. Raises NotFound if there is none."""
    if version.framework == "language":
        raise BadInput(
            f"this is not possible with {version.name}, which is a language model",
            f"See its metrics: tondo models show {version.name}",
        )
    if not version.evaluation:
        message = f"{version.name} has no stored evaluation: it was created by an earlier release"
        raise NotFound(message, "Train the model again.")
    page: PageNumbers = read_json(platform.artifacts().path(version.evaluation))
    check_format(page, version.name)
    return convert_stored(page)


def describe_evaluation(platform: MetadataStores, version: ModelVersion) -> VersionEvaluation:
    """Returns a version's importances and segments."""
    page = read_evaluation(platform, version)
    total = SegmentSize(
        rows=page["rows"]["test"], margin=page["margins"]["test"].get(page["metric"])
    )
    segments = {
        name: SegmentMetrics(segment=name or "all", **size, metrics={})
        for name, size in {"": total, **page["segments"]}.items()
    }
    for name, split, segment, value in page["metrics"]:
        if split == "test" and segment.startswith("target=") and segment not in segments:
            segments[segment] = SegmentMetrics(
                segment=segment, rows=total["rows"], margin=None, metrics={}
            )
        if split == "test" and segment in segments:
            segments[segment]["metrics"][name] = value
    return {
        "version": version.name,
        "metric": page["metric"],
        "importances": [
            InputImportance(
                feature=row["name"],
                permutation=row["permutation"],
                shap=row["shap"],
                gain=row["gain"],
                direction=row["direction"],
            )
            for row in sort_by_importance(page["features"])
        ],
        "segments": [*segments.values()],
        "partitions": partitions["parts"] if (partitions := page.get("partitions")) else [],
    }
