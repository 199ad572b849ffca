"""Scores a batch with a chain: each part gets the rows that meet its conditions."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path

from tondo.app.models.batch.service.features import read_row_groups
from tondo.app.models.batch.service.models import ChainVersions
from tondo.app.models.batch.service.scoring import Predictions, VersionScorer
from tondo.app.models.batch.service.work_folder import WorkFolder
from tondo.features.definitions.plan import ServicePlan
from tondo.features.findings import Finding
from tondo.features.offline.outputs import write_tables
from tondo.serving.batch_chains import ChainBatch
from tondo.serving.models.chain import ChainPart
from tondo.training.package.answer import Answer


@dataclass(frozen=True, slots=True)
class ChainScorer:
    """Has the methods of a ``VersionScorer``. ``now`` (UTC µs) decides the horizon of forecasts."""

    model: ChainVersions
    parts: Mapping[str, VersionScorer]
    run: str
    now: int

    @property
    def answer(self) -> Answer:
        """The kind of the last part's predictions."""
        return self.parts[self.model.chain.parts[-1].name].answer

    @property
    def input_plan(self) -> ServicePlan:
        """A plan with the keys and request fields of all parts that no other part fills."""
        columns = {
            name: dtype
            for part in self.model.chain.parts
            for group in self.parts[part.name].input_plan.required_columns
            for name, dtype in group.items()
            if name not in part.reads
        }
        return ServicePlan(self.model.family, (), (), (), unread=columns)

    def with_times(self, rows: Path, time_column: str, now: int, out: Path) -> tuple[Path, str]:
        """Returns the rows as they are, since each part decides on its own times."""
        return rows, time_column

    def suggesting_k(self) -> AbstractContextManager[None]:
        """A chain takes no ``k``."""
        return nullcontext()

    @contextmanager
    def score(
        self, rows: Path, time_column: str, folder: WorkFolder, findings: Sequence[Finding] = ()
    ) -> Iterator[Predictions]:
        """Yields the rows with each part's output and version, and the chain's prediction."""
        versions = {name: each.version for name, each in self.model.parts.items()}
        batch = ChainBatch(self.model.chain, lambda: read_row_groups(rows), versions)
        snapshots, findings = dict[str, int](), [*findings]
        for index, part in enumerate(self.model.chain.parts):
            own_folder = folder.subfolder(f"part-{index}")
            with self._score_part(batch, part, time_column, own_folder, findings) as predictions:
                batch.note(part, predictions.read())
            snapshots, findings = snapshots | predictions.snapshots, [*predictions.findings]
        batch.check_complete()
        yield Predictions(lambda: batch.results(self.model.family, self.run), snapshots, findings)

    def _score_part(
        self,
        batch: ChainBatch,
        part: ChainPart,
        time_column: str,
        folder: WorkFolder,
        findings: Sequence[Finding],
    ) -> AbstractContextManager[Predictions]:
        scorer, rows = self.parts[part.name], folder.path / "rows.parquet"
        write_tables(rows, batch.rows_for(part))
        rows, time_column = scorer.with_times(
            rows, time_column, self.now, folder.path / "forecasts.parquet"
        )
        return scorer.score(rows, time_column, folder, findings)
