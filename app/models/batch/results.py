"""The result of a batch prediction."""

from typing import TypedDict

from tondo.features.findings.finding import FindingData


class BatchPredictionResult(TypedDict):
    """The output location, model version and table snapshots of a batch prediction.

    ``rows`` counts the rows that this run wrote. A chain has version 0 and no digest.
    """

    out: str
    rows: int
    family: str
    version: int
    digest: str
    run: str
    snapshots: dict[str, int]
    findings: list[FindingData]
