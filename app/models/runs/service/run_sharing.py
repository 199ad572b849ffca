"""Passes a run's code, rows and outputs between nodes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from tondo.app.installation.cluster import Cluster, connect
from tondo.app.installation.stores.installation import Installation
from tondo.app.models.runs.service.user_errors import locate_user_errors
from tondo.app.projects.apply import load_model
from tondo.features.system.project_folders import find_import_roots, list_project_files
from tondo.features.system.shared_files import FileShare, SharedFiles
from tondo.training.canvas import CODE_FIELDS, STEPS, CanvasModel
from tondo.training.dataset import TrainingFrame
from tondo.training.definition.metrics import Metric, not_loaded


def run_exchange(platform: Installation, cluster: Cluster | None, run_id: str) -> str:
    """Returns the URL for a run's temporary files, or "" if all its processes share a disk."""
    if cluster is None or cluster.is_managed:
        return ""
    connect(cluster)
    return platform.exchange(run_id)


@dataclass(frozen=True, slots=True)
class SharedProject:
    """A project that any node can read, and the sender's path of its model file."""

    files: SharedFiles
    model_file: Path

    @contextmanager
    def local_model_file(self) -> Iterator[Path]:
        """Yields the model file's path on this node."""
        with self.files.local_folder() as folder:
            yield folder / self.model_file.relative_to(self.files.folder)

    @contextmanager
    def restore_steps(self, model: CanvasModel) -> Iterator[tuple[CanvasModel, Path]]:
        """Reverses ``without_steps``, and yields the model with its file on this node."""
        with self.local_model_file() as file, locate_user_errors(find_import_roots(file)[1]):
            definition, names = load_model(file), (*CODE_FIELDS, *model.code_fields)
            yield replace(model, **{name: getattr(definition, name) for name in names}), file


def share_project(share: FileShare, model_file: Path, home: Path) -> SharedProject:
    """Shares a model's project. Its steps may read any file, even one that Git ignores."""
    project = find_import_roots(model_file.absolute())[1]
    files = list_project_files(project, home.resolve()) if share.url else ()
    return SharedProject(share.add_folder(project, files), model_file.absolute())


def has_custom_steps(model: CanvasModel) -> bool:
    """Whether running the model needs its project's code, or the packages that loading it adds."""
    return bool(model.code_fields or model.requirements)


def without_steps(model: CanvasModel) -> CanvasModel:
    """Returns a model that can be sent to a worker, where pickle would not find its modules."""
    no_steps: dict[str, Any] = dict.fromkeys(STEPS)
    # Stand-ins keep the checks of the fields that need a module valid.
    no_steps |= {name: not_loaded for name in ("module", "loss") if getattr(model, name)}
    return replace(model, **no_steps, **model.map_metrics(Metric.without_code))


@dataclass(frozen=True, slots=True)
class SharedFrame:
    """A training frame that any node can read."""

    frame: TrainingFrame
    files: tuple[SharedFiles, ...]

    @contextmanager
    def local_frame(self) -> Iterator[TrainingFrame]:
        """Yields the frame with the paths of its files on this node."""
        with ExitStack() as stack:
            paths = tuple(stack.enter_context(file.local_file()) for file in self.files)
            yield replace(self.frame, paths=paths)


def share_frame(share: FileShare, frame: TrainingFrame) -> SharedFrame:
    """Makes a training frame available to other nodes."""
    return SharedFrame(frame, tuple(map(share.add_file, frame.paths)))


def file_versions(folder: Path) -> set[tuple[Path, int]]:
    """Returns the files below a folder with their modification times, to find those that change."""
    return {(file, file.stat().st_mtime_ns) for file in folder.rglob("*") if file.is_file()}
