"""The files and folders under ``TONDO_HOME``."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path

from tondo.features.system.privacy import create_private_folder, make_private

MIN_FREE_BYTES = 2 * 2**30
"""The recommended minimum free space on the home's disk, in bytes."""


class Copied(Enum):
    """How backups treat a path of the home."""

    NEVER = auto()
    AS_FILES = auto()
    """Databases among the files are copied in a consistent state."""
    BYTE_FOR_BYTE = auto()
    """The files are immutable, and named after their content."""
    TO_STANDBY = auto()
    """As files, and its top folder also goes into the standby copy, since no server has it."""


@dataclass(frozen=True, slots=True)
class _HomePath:
    """A descriptor that resolves a relative path against the home's root."""

    path: str
    copied: Copied

    def __get__(self, home: Home, owner: type[Home]) -> Path:
        return home.root / self.path


@dataclass(frozen=True, slots=True)
class Home:
    """The layout of a home directory. Accessing a path does not create it."""

    root: Path

    @property
    def is_former(self) -> bool:
        """Whether ``tondo restore`` replaced this home, and kept it under a new name."""
        return re.search(r"\.before-\d", self.root.resolve().name) is not None

    def make(self) -> Path:
        """Creates the home if needed, and makes it private. Raises BadInput if it cannot."""
        return create_private_folder(self.root)

    def protect(self) -> None:
        """Makes an existing home private, with its folders that are links to another disk.

        Raises BadInput if other users would keep access.
        """
        make_private(self.root)
        for name in {path.partition("/")[0] for path in home_paths(*Copied)}:
            if os.path.islink(self.root / name):
                make_private(self.root / name)

    lake = _HomePath("lake", Copied.AS_FILES)
    """Iceberg warehouse and its catalog."""
    online = _HomePath("online", Copied.AS_FILES)
    """LMDB files of the online store."""
    outage = _HomePath("outage", Copied.AS_FILES)
    """Feature snapshots that are served when the online store is down."""
    log = _HomePath("log", Copied.AS_FILES)
    """Event logs: ``<stream>/<partition>``."""
    stream = _HomePath("stream", Copied.AS_FILES)
    """Checkpoints of the stream workers."""
    snapshots = _HomePath("snapshots", Copied.BYTE_FOR_BYTE)
    """Stream checkpoint snapshots, from which a worker can recover on any node."""
    gallery = _HomePath("gallery/gallery.db", Copied.AS_FILES)
    """The model registry's database."""
    catalog = _HomePath("control/catalog.db", Copied.TO_STANDBY)
    """The catalog of resources and definitions."""
    changes = _HomePath("control/changes.jsonl", Copied.TO_STANDBY)
    """The audit log for changes that do not create a resource or version."""
    online_records = _HomePath("control/online-views", Copied.TO_STANDBY)
    """The latest materialization of each view."""
    features_index = _HomePath("control/features.db", Copied.NEVER)
    """The index of the catalog's features; rebuilt if missing."""
    levels = _HomePath("control/levels.db", Copied.TO_STANDBY)
    """Request outcome counts per model, for SLOs."""
    inputs = _HomePath("control/inputs.db", Copied.TO_STANDBY)
    """Histograms of each model's inputs and predictions."""
    alerts = _HomePath("control/alerts.db", Copied.TO_STANDBY)
    """The database of alerts and silences."""
    outbox = _HomePath("control/outbox.db", Copied.TO_STANDBY)
    """The queue of alert notifications for each receiver."""
    followers = _HomePath("control/followers.db", Copied.TO_STANDBY)
    """The followers of this platform, and the erasures that they have not confirmed."""
    follower = _HomePath("follower", Copied.AS_FILES)
    """The models, features and unsent predictions of ``tondo serve --follow``."""
    services = _HomePath("control/services.json", Copied.TO_STANDBY)
    """The list of optional services to start with the platform."""
    artifacts = _HomePath("artifacts", Copied.BYTE_FOR_BYTE)
    """Content-addressed model packages."""
    code = _HomePath("code", Copied.BYTE_FOR_BYTE)
    """The code bundles of Python functions and derived tables."""
    code_uploads = _HomePath("run/code-uploads", Copied.NEVER)
    """Receipts that show who uploaded which code bundles."""
    copies = _HomePath("copies", Copied.NEVER)
    """This node's object storage cache; fetched again if missing."""
    keys = _HomePath("keys/keys.json", Copied.TO_STANDBY)
    """Hashed API keys."""
    operator_key = _HomePath("keys/operator", Copied.TO_STANDBY)
    """The operator API key used by the CLI (mode 0600)."""
    installation_id = _HomePath("keys/installation", Copied.TO_STANDBY)
    """The number by which this installation recognizes its online stores on servers."""
    signing_key = _HomePath("keys/signing", Copied.TO_STANDBY)
    """The private key that signs exported model versions, mode 0600."""
    tls = _HomePath("tls", Copied.AS_FILES)
    """The CA and the certificate that Tondo generates to listen beyond loopback."""
    erasure_secrets = _HomePath("keys/erasure", Copied.TO_STANDBY)
    """The secrets of the hashes by which the lake remembers erased keys, mode 0600."""
    run = _HomePath("run", Copied.NEVER)
    """Runtime state: pids, locks, the cluster record, logs."""
    copied = _HomePath("run/copied", Copied.NEVER)
    """A marker that this node holds only a copy of another node's home."""
    handover = _HomePath("run/handover", Copied.NEVER)
    """A marker that the platform is moving to this cluster, or is leaving or has left it."""
    ray_log = _HomePath("run/ray.log", Copied.NEVER)
    """The output of the Ray head."""
    cluster = _HomePath("run/cluster.json", Copied.NEVER)
    """Connection details for the cluster that ``tondo up`` started or joined."""
    serving_state = _HomePath("run/serving.json", Copied.AS_FILES)
    """The models that the control loop last sent to the replicas."""
    freshness = _HomePath("run/freshness.json", Copied.NEVER)
    """How current each online view is. It is measured again if it is missing."""
    alert_checks = _HomePath("run/alert-checks.json", Copied.NEVER)
    """The timestamp of the last alert evaluation, and the checks that produced no result."""
    jobs = _HomePath("run/jobs", Copied.NEVER)
    """The background jobs that are running, or whose last attempt failed."""
    indexes = _HomePath("run/indexes", Copied.NEVER)
    """This node's copies of the item indexes, which its replicas map into memory."""
    spool = _HomePath("run/predictions", Copied.AS_FILES)
    """Logged predictions waiting to be written to the lake."""
    finding_texts = _HomePath("run/findings", Copied.NEVER)
    """The messages of recent findings. They can quote rows, so an erasure removes them."""
    work = _HomePath("run/work", Copied.NEVER)
    """Uploads and results for the control API's background operations."""
    training = _HomePath("runs", Copied.TO_STANDBY)
    """Working directories for training runs."""
    steps = _HomePath("steps", Copied.NEVER)
    """Outputs of training steps; recomputed if missing."""
    training_sets = _HomePath("training-sets", Copied.TO_STANDBY)
    """Joined training sets and their records."""
    statistics = _HomePath("statistics", Copied.TO_STANDBY)
    """Feature statistics, one file per view."""
    checks = _HomePath("checks", Copied.TO_STANDBY)
    """The latest online/offline consistency check result for each feature service."""
    erasures = _HomePath("erasures", Copied.TO_STANDBY)
    """Proofs of erasure."""
    pending_erasures = _HomePath("erasures/pending", Copied.TO_STANDBY)
    """Erasure requests with their keys, and the views to rebuild (mode 0600)."""
    gateway = _HomePath("llm/gateway.yaml", Copied.TO_STANDBY)
    """The configuration of the GenAI Gateway."""
    provider_secrets = _HomePath("run/provider-secrets.json", Copied.NEVER)
    """Provider secrets that the gateway configuration references, mode 0600."""
    tracking = _HomePath("mlflow", Copied.TO_STANDBY)
    """Runs and artifacts logged by MLflow clients."""
    reports = _HomePath("reports", Copied.TO_STANDBY)
    """Human-readable reports written by commands."""


def home_paths(*kinds: Copied) -> set[str]:
    """Returns the relative paths that backups treat in one of these ways."""
    paths = (each for each in vars(Home).values() if isinstance(each, _HomePath))
    return {each.path for each in paths if each.copied in kinds}
