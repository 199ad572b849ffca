"""Combines the method mixins shared by ``Store`` and ``Remote``."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.alerts.client import AlertMethods
from tondo.app.audit.client import AuditMethods
from tondo.app.automation.client import AutomationMethods
from tondo.app.backtests.client import BacktestMethods
from tondo.app.data.client import DataMethods
from tondo.app.deployments.client import DeploymentMethods
from tondo.app.derived.client import DerivedTableMethods
from tondo.app.diagnostics.client import DiagnosticMethods
from tondo.app.discovery.client import DiscoveryMethods
from tondo.app.experiments.client import ExperimentMethods
from tondo.app.followers.client import FollowerMethods
from tondo.app.inspection.client import InspectionMethods
from tondo.app.keys.client import KeyMethods
from tondo.app.llm.client import LlmMethods
from tondo.app.models.client import ModelMethods
from tondo.app.monitoring.client import MonitoringMethods
from tondo.app.projects.client import ProjectMethods
from tondo.app.replay.client import ReplayMethods
from tondo.app.resources.client import ResourceMethods
from tondo.app.runs.client import RunMethods
from tondo.app.streams.client import StreamMethods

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


class Installation(
    AlertMethods,
    AuditMethods,
    AutomationMethods,
    BacktestMethods,
    DataMethods,
    DerivedTableMethods,
    DeploymentMethods,
    DiagnosticMethods,
    DiscoveryMethods,
    ExperimentMethods,
    FollowerMethods,
    InspectionMethods,
    KeyMethods,
    LlmMethods,
    ModelMethods,
    MonitoringMethods,
    ProjectMethods,
    ReplayMethods,
    ResourceMethods,
    RunMethods,
    StreamMethods,
):
    """The base class of the local and remote clients. Methods return dicts and lists."""

    # Undocumented aliases, retained for backward compatibility.
    ask_model = DeploymentMethods.predict_raw
    home = DiagnosticMethods.overview
    make_set = DataMethods.create_training_set
    next = DiagnosticMethods.next_command

    if not TYPE_CHECKING:  # type checkers would accept every attribute

        def __getattr__(self, name):
            if name.startswith("_") or hasattr(type(self), name):
                return object.__getattribute__(self, name)
            from tondo.features.language.attributes import UnknownAttribute
            from tondo.features.values.naming import did_you_mean

            methods = (each for each in dir(self) if not each.startswith("_"))
            hint = _METHOD_HINTS.get(name) or did_you_mean(name, methods, "methods")
            raise UnknownAttribute(f"{type(self).__name__} has no method {name!r}", hint)
