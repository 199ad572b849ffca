"""The files and folders under ``TONDO_HOME``."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

LEAST_FREE = 2 * 2**30
"""The recommended minimum free space on the home's disk, in bytes."""


@dataclass(frozen=True, slots=True)
class _Place:
    """A path in the home."""

    path: str

    def __get__(self, home: Home, kind: type[Home]) -> Path:
        return home.root / self.path


@dataclass(frozen=True, slots=True)
class Home:
    """The layout of a home directory. Reading a path creates nothing."""

    root: Path

    def make(self) -> Path:
        """Creates the home if needed, with owner-only access because it holds keys and data."""
        self.root.mkdir(mode=0o700, parents=True, exist_ok=True)
        return self.root

    lake = _Place("lake")
    """Iceberg warehouse and its catalog."""
    online = _Place("online")
    """LMDB files of the online store."""
    outage = _Place("outage")
    """Snapshots of features for outages of the online store."""
    log = _Place("log")
    """Event logs: ``<stream>/<partition>``."""
    stream = _Place("stream")
    """Checkpoints of the stream workers."""
    snapshots = _Place("snapshots")
    """Copies of the stream workers' checkpoints, for all nodes."""
    gallery = _Place("gallery/gallery.db")
    """The model registry's database."""
    catalog = _Place("control/catalog.db")
    """The catalog of resources and definitions."""
    changes = _Place("control/changes.jsonl")
    """The audit log for changes that do not create a resource or version."""
    features_index = _Place("control/features.db")
    """The index of the catalog's features; rebuilt if missing."""
    levels = _Place("control/levels.db")
    """Request outcome counts per model, for SLOs."""
    inputs = _Place("control/inputs.db")
    """Histograms of each model's inputs and predictions."""
    alerts = _Place("control/alerts.db")
    """Alerts, and which of them are silenced."""
    outbox = _Place("control/outbox.db")
    """Alert notifications, per receiver."""
    services = _Place("control/services.json")
    """The optional services that run whenever the platform does."""
    artifacts = _Place("artifacts")
    """Packages by digest."""
    copies = _Place("copies")
    """This node's object storage cache; fetched again if missing."""
    keys = _Place("keys/keys.json")
    """API keys by digest."""
    operator_key = _Place("keys/operator")
    """The command line's own key, mode 0600."""
    signing_key = _Place("keys/signing")
    """The private key that signs exported model versions, mode 0600."""
    run = _Place("run")
    """Runtime state: pids, locks, the cluster record, logs."""
    copied = _Place("run/copied")
    """A marker that this node holds only a copy of another node's home."""
    ray_log = _Place("run/ray.log")
    """The output of the Ray head."""
    cluster = _Place("run/cluster.json")
    """The record of the cluster that ``up`` started or joined."""
    serving_state = _Place("run/serving.json")
    """The models that the control loop last sent to the replicas."""
    alert_checks = _Place("run/alert-checks.json")
    """When the control loop last checked for alerts, and which checks have no result."""
    jobs = _Place("run/jobs")
    """The background jobs that are running, or whose last attempt failed."""
    spool = _Place("run/predictions")
    """Prediction records on their way to the lake."""
    work = _Place("run/work")
    """Uploads and results for the control API's background operations."""
    training = _Place("runs")
    """Folders of training runs."""
    steps = _Place("steps")
    """Outputs of training steps; recomputed if missing."""
    training_sets = _Place("training-sets")
    """Joined training sets and their records."""
    statistics = _Place("statistics")
    """Statistics of the features, one file per view."""
    checks = _Place("checks")
    """The last comparison of each service's served values: its time and result."""
    erasures = _Place("erasures")
    """Proofs of erasure."""
    gateway = _Place("llm/gateway.yaml")
    """The configuration of the GenAI Gateway."""
    provider_secrets = _Place("run/provider-secrets.json")
    """Provider secrets that the gateway configuration references, mode 0600."""
    tracking = _Place("mlflow")
    """The runs and artifacts of MLflow's clients."""
    reports = _Place("reports")
    """Human-readable reports written by commands."""
