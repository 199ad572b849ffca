"""Every path of the home is backed up as it declares, and someone has decided how it is erased."""

from __future__ import annotations

from pathlib import Path

from tondo.app.cluster.backup.service import standby
from tondo.app.cluster.backup.service.copying import BackupCopier
from tondo.app.cluster.backup.service.create import copy_home
from tondo.app.governance.erasure.service import indexes, locations
from tondo.app.installation.compose import open_platform
from tondo.app.installation.home import Copied, home_paths

ERASED_BY = {
    "copies": locations.erase_from_checkpoints,
    "lake": locations.erase_from_tables,
    "log": locations.erase_from_event_logs,
    "online": locations.erase_from_online_store,
    "outage": locations.erase_from_outage_snapshots,
    "run/findings": locations.clean_summaries,
    "run/indexes": indexes.rebuild_indexes,
    "run/predictions": locations.spool,
    "runs": locations.erase_from_runs,
    "snapshots": locations.erase_from_checkpoints,
    "statistics": locations.clean_summaries,
    "steps": locations.remove_step_outputs,
    "stream": locations.erase_from_checkpoints,
    "training-sets": locations.erase_from_training_sets,
}
ERASED_ELSEWHERE = {
    "erasures/pending",  # a request is removed when it has finished
    "follower",  # by the follower, when it is notified
}
ONLY_SEARCHED = {
    *("artifacts", "checks", "code", "erasures", "gallery/gallery.db", "llm/gateway.yaml"),
    *("mlflow", "reports", "tls"),
    *("control/alerts.db", "control/catalog.db", "control/changes.jsonl", "control/features.db"),
    *("control/followers.db", "control/inputs.db", "control/levels.db", "control/online-views"),
    *("control/outbox.db", "control/services.json"),
    *("keys/erasure", "keys/installation", "keys/keys.json", "keys/operator", "keys/signing"),
    *("run", "run/alert-checks.json", "run/cluster.json", "run/code-uploads", "run/copied"),
    *("run/freshness.json", "run/handover", "run/jobs", "run/provider-secrets.json"),
    *("run/ray.log", "run/serving.json", "run/work"),
}
"""No step rewrites these. An erasure is incomplete if its final search finds the key there."""


def test_every_path_has_a_rule_for_erasures() -> None:
    """A new path that may hold an entity's rows needs a step in the erasure's job."""
    assert sorted([*ERASED_BY, *ERASED_ELSEWHERE, *ONLY_SEARCHED]) == sorted(home_paths(*Copied))


def test_a_backup_has_every_path_unless_it_is_declared_otherwise(
    tondo_home: Path, tmp_path: Path
) -> None:
    platform = open_platform()
    paths = {*home_paths(*Copied), "undeclared"}
    files = {path: path if Path(path).suffix else f"{path}/file" for path in paths}
    for file in (platform.home.root / name for name in files.values()):
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
    copier = BackupCopier(platform.home.root, tmp_path / "backup", None, {})
    copy_home(platform, copier, lambda *_: None)
    assert {path for path in paths if files[path] not in copier.copied} == home_paths(Copied.NEVER)


def test_only_caches_and_runtime_state_are_left_out_of_backups() -> None:
    outside_run = {path for path in home_paths(Copied.NEVER) if not path.startswith("run/")}
    assert outside_run == {"control/features.db", "copies", "run", "steps"}


def test_the_standby_copy_has_what_no_server_has() -> None:
    assert list(standby._REPLICATED_FOLDERS) == [
        *("checks", "control", "erasures", "keys", "llm", "mlflow", "reports", "runs"),
        *("statistics", "training-sets"),
    ]
