"""A run that judges a registered version of a fine-tuned language model."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

import pyarrow.parquet as pq

from tondo.app.control.client import ControlledGallery
from tondo.app.models.runs.results import TrainingResult
from tondo.app.models.runs.service.checking.run import CheckRun
from tondo.app.models.runs.service.language.evaluation import Evaluator, create_scorer
from tondo.features.definitions.plan import ServicePlan
from tondo.features.findings import Finding
from tondo.training.dataset import split_rows
from tondo.training.gates.comparison import MIN_UNSEEN_ROWS, join_champion_features
from tondo.training.gates.learned_rows import load_seen_rows
from tondo.training.gates.promotion import Hold
from tondo.training.language.gates import ChampionComparison, apply_gates
from tondo.training.language.package import read_adapter_manifest
from tondo.training.language.settings import language_settings


@dataclass(frozen=True, slots=True)
class LanguageCheckRun(CheckRun):
    """Compares an adapter with its base model and its predecessor, each with its own prompt."""

    def _plan(self) -> ServicePlan:
        return read_adapter_manifest(self.platform.artifacts().path(self._version.digest)).plan

    def _leaks(self) -> list[Finding]:
        return self._proven_leaks(self._plan())

    def _train_and_evaluate(self) -> TrainingResult:
        model, platform, source = self.model, self.platform, self._row_source
        gallery, sets = ControlledGallery(platform, self.commands), platform.home.training_sets
        frame = source.build_frames(source.resolve_plans(), None, gallery)[model.service]
        if hold := self._label_hold(frame):
            return self._conclude(hold, hold, has_rows=False)
        rows = split_rows(model, pq.read_table([*map(str, frame.paths)]))["test"]
        is_seen, _ = load_seen_rows(self._version, sets).seen_mask(model, rows)
        if (~is_seen).sum() < min(MIN_UNSEEN_ROWS, rows.num_rows):
            hold = Hold("it may have been trained on the test rows")
            return self._conclude(hold, hold)
        rows, join = rows.filter(~is_seen), source.create_champion_join([frame])
        generated_count = language_settings(model.family, model.parameters).generated_rows
        evaluator = Evaluator(model, rows, generated_count, create_scorer(model, self.cluster))
        candidate, base = evaluator.evaluate(
            platform.artifacts().path(self._version.digest),
            join_champion_features(rows, frame.plan, self._plan(), join),
            includes_base=True,
        )
        comparison: ChampionComparison | str = ""
        if predecessor := self._predecessor:
            package = partial(platform.artifacts().path, predecessor.digest)
            seen = load_seen_rows(predecessor, sets)
            comparison = evaluator.compare(candidate.outcomes, package, seen, frame.plan, join)
        judge = partial(apply_gates, model, candidate.outcomes, base.outcomes)
        max_loss = platform.settings.training.max_loss
        return self._conclude(judge("", max_loss), judge(comparison, max_loss))
