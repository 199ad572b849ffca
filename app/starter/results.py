"""The result of ``tondo deploy``."""

from typing_extensions import TypedDict

from tondo.app.deployments.results import PredictionExample


class ChampionScore(TypedDict):
    """A family's champion, as ``FAMILY:VERSION``, and its primary metric on the test rows."""

    model: str
    metric: str
    value: float | None


class DeployedProject(TypedDict):
    """The models of a project, and an example request for each of its deployments."""

    project: str
    models: list[ChampionScore]
    deployments: list[PredictionExample]
    warnings: list[str]
