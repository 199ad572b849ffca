"""The files and tasks of one run."""

from __future__ import annotations

import uuid
from collections.abc import Callable, Collection
from contextlib import suppress

from pyarrow.fs import FileSelector

from tondo.features.definitions.sources import Source
from tondo.features.derived.engines import Cluster
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.iceberg.files import files_written_by, remove_files
from tondo.features.offline.tables.derived_state import read_state
from tondo.features.system.lake_files import resolve_file_system


class Workspace:
    """A context that removes a run's files unless they were committed. Hold the rewrite lock.

    Temporary files are in the table's folder, where all nodes reach them and erasure finds them.
    """

    def __init__(self, lake: IcebergLake, source: Source, cluster: Cluster | None) -> None:
        self.lake = lake
        self.cluster = cluster
        self.run_id = uuid.uuid4().hex
        self._source = source
        self._folder = lake.folder(source.table)
        self.scratch = f"{self._folder}/derive-runs/{self.run_id}"
        self.data_prefix = f"{self._folder}/data/{self.run_id}-"

    def __enter__(self) -> Workspace:
        self._clean_up()  # after runs that were killed
        filesystem, path = resolve_file_system(self.scratch)
        filesystem.create_dir(path)
        return self

    def __exit__(self, *error: object) -> None:
        with suppress(OSError):  # the next run tries again
            self._clean_up()

    def run[Result](self, stage: str, task: Callable[[], Result]) -> Result:
        """Runs Tondo code that reads rows: on the cluster if there is one."""
        if self.cluster is None:
            return task()
        return self.cluster.run(f"derive:{self._source.name}", stage, task)

    def remove_data_files(self, run_id: str, keep: Collection[str] = ()) -> None:
        """Removes the data files of a run, including those of tasks that were retried."""
        remove_files(set(files_written_by(f"{self._folder}/data", run_id)).difference(keep))

    def _clean_up(self) -> None:
        filesystem, path = resolve_file_system(f"{self._folder}/derive-runs")
        for run in filesystem.get_file_info(FileSelector(path, allow_not_found=True)):
            # Every run starts with this, so only the latest commit can have left its folder.
            state = read_state(self.lake, self._source.table)
            if state is None or state.run_id != run.base_name:
                self.remove_data_files(run.base_name)
            filesystem.delete_dir(run.path)
