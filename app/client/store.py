"""The client that ``tondo.open()`` and ``tondo.connect()`` return.

Each method mirrors a command, and returns the same data as its ``-o json`` output. Most are
declared by their operations. A subject adds those that do more than call one.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from tondo.app.client.arguments import project_paths
from tondo.app.client.display import as_result
from tondo.app.data.discovery import DiscoveryMethods
from tondo.app.data.features import DataMethods
from tondo.app.models.backtests import BacktestMethods
from tondo.app.models.batch import BatchMethods
from tondo.app.models.inspection import InspectionMethods
from tondo.app.projects.apply import ProjectMethods
from tondo.app.projects.resources import ResourceMethods
from tondo.app.serving.deployments import DeploymentMethods
from tondo.app.serving.llm import LlmMethods
from tondo.app.serving.replay import ReplayMethods

if TYPE_CHECKING:
    from tondo.app.governance.audit import WatchedChange
    from tondo.app.projects.starter import DeployedProject

_METHOD_HINTS = {
    "get_historical_features": "Use join(rows, features).",
    "get_online_features": "Use get(features, keys).",
    "materialize_incremental": "Use materialize(view), which adds only the new rows.",
    **dict.fromkeys(("insert", "load", "write"), "Use ingest(source, rows)."),
    **dict.fromkeys(
        ("view", "source", "entity", "get_feature_view"),
        "Import definitions from their project's Python file. features() lists the applied ones.",
    ),
}


class Store(
    BacktestMethods,
    BatchMethods,
    DataMethods,
    DeploymentMethods,
    DiscoveryMethods,
    InspectionMethods,
    LlmMethods,
    ProjectMethods,
    ReplayMethods,
    ResourceMethods,
):
    """A client for the features, models and resources of a local or remote installation.

    Tabular input can be an Arrow table, a pandas or Polars DataFrame, a DuckDB relation, a list of
    dicts or a file path. Tabular results are returned as Arrow tables. On failure, methods raise a
    ``TondoError`` with a message and a suggested fix.
    """

    def __repr__(self) -> str:
        return repr(self._transport)

    def with_stored_names(self) -> Store:
        """Returns a client that takes stored names instead of project-relative names."""
        return Store(self._transport.with_stored_names())

    def deploy(self, project: str | Path = ".") -> DeployedProject:
        """Applies a project, loads its data, and serves each model's champion.

        Like ``tondo deploy``, it starts a local platform, trains the models that have no champion,
        and skips the steps that are done.

        Args:
            project: The project's directory.
        """
        from tondo.app.client.deploy_steps import deploy

        return as_result(deploy(self, project_paths([project])[0], lambda _: None))

    def up(self) -> None:
        """Starts Ray and the platform's services."""
        self._transport.operate("up")

    def restart(self) -> None:
        """Restarts the platform's processes without interrupting serving."""
        self._transport.operate("restart")

    def down(self) -> None:
        """Stops the processes that ``up`` started."""
        self._transport.operate("down")

    def watch(self, since: str = "now") -> Iterator[WatchedChange]:
        """Streams changes, including failed and rejected attempts, until you stop iterating.

        Args:
            since: ``"now"``, ``"start"``, or the ``token`` of a change to resume after.
        """
        return self._transport.watch(since)

    if not TYPE_CHECKING:  # type checkers would accept every attribute

        def __getattr__(self, name):
            if name.startswith("_") or hasattr(type(self), name):
                return object.__getattribute__(self, name)
            from tondo.features.language.attributes import UnknownAttribute
            from tondo.features.values.naming import did_you_mean

            methods = (each for each in dir(self) if not each.startswith("_"))
            hint = _METHOD_HINTS.get(name) or did_you_mean(name, methods, "methods")
            raise UnknownAttribute(f"{type(self).__name__} has no method {name!r}", hint)
