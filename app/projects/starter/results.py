"""The result of ``tondo deploy``."""

from typing import TypedDict

from tondo.app.serving.deployments import PredictionExample
from tondo.features.findings.finding import FindingData


class ChampionScore(TypedDict):
    """A family's champion, as ``FAMILY:VERSION``, and its primary metric on the test rows."""

    model: str
    metric: str
    value: float | None


class DeployedProject(TypedDict):
    """A deployed project's models, with an example request for each deployment."""

    project: str
    models: list[ChampionScore]
    deployments: list[PredictionExample]
    findings: list[FindingData]
