"""Combines the method mixins shared by ``Store`` and ``Remote``."""

from __future__ import annotations

from tondo.app.alerts.client import AlertMethods
from tondo.app.audit.client import AuditMethods
from tondo.app.automation.client import AutomationMethods
from tondo.app.data.client import DataMethods
from tondo.app.deployments.client import DeploymentMethods
from tondo.app.diagnostics.client import DiagnosticMethods
from tondo.app.discovery.client import DiscoveryMethods
from tondo.app.experiments.client import ExperimentMethods
from tondo.app.keys.client import KeyMethods
from tondo.app.llm.client import LlmMethods
from tondo.app.models.client import ModelMethods
from tondo.app.monitoring.client import MonitoringMethods
from tondo.app.projects.client import ProjectMethods
from tondo.app.resources.client import ResourceMethods
from tondo.app.runs.client import RunMethods
from tondo.app.streams.client import StreamMethods


class Installation(
    AlertMethods,
    AuditMethods,
    AutomationMethods,
    DataMethods,
    DeploymentMethods,
    DiagnosticMethods,
    DiscoveryMethods,
    ExperimentMethods,
    KeyMethods,
    LlmMethods,
    ModelMethods,
    MonitoringMethods,
    ProjectMethods,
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
