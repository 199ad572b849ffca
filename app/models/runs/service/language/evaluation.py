"""Evaluates an adapter, its base model and the champion on the test rows."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.app.errors import BadInput, DamagedData, NotFound
from tondo.app.installation.cluster import Cluster, connect
from tondo.app.models.runs.service.language.base_model import BaseModel, check_base_unchanged
from tondo.app.models.runs.service.language.prompts import render_prompts
from tondo.features.definitions.plan import ServicePlan
from tondo.training.canvas import CanvasModel
from tondo.training.gates.comparison import MIN_UNSEEN_ROWS, FeatureJoiner, join_champion_features
from tondo.training.gates.learned_rows import SeenRows, row_identity_keys
from tondo.training.language.gates import ChampionComparison, Outcomes
from tondo.training.language.package import CONFIG_FILE, WEIGHTS_FILE, read_adapter_manifest
from tondo.training.language.scoring import Scores, ScoringJob, score_adapter
from tondo.training.language.tokens import ChatTokenizer
from tondo.training.package.devices import CPU, GPU
from tondo.training.package.package import read_json
from tondo.training.rows.spine import LABEL

Scorer = Callable[[ScoringJob], list[Scores]]
_EXTRA_TOKENS = 8
"""An answer that is longer than any expected one cannot match, so it is cut off soon after."""


def create_scorer(model: CanvasModel, cluster: Cluster | None) -> Scorer:
    """Returns a scorer that uses the model's resources, on the cluster if there is one."""
    if cluster is None:
        return partial(score_adapter, device=GPU if model.resources.gpus else CPU)
    from tondo.training.on_ray.language import score_on_worker

    connect(cluster)
    return partial(score_on_worker, resources=model.resources)


@dataclass(frozen=True, slots=True)
class Evaluated:
    """A model's outcomes on the test rows, and the answers that it wrote for some of them."""

    outcomes: Outcomes
    answers: Sequence[str]


class Evaluator:
    """Scores packages on the test ``rows``. ``generated`` has those that are answered in full."""

    def __init__(
        self, model: CanvasModel, rows: pa.Table, generated_count: int, score: Scorer
    ) -> None:
        self._model, self._rows, self._score = model, rows, score
        self.expected: list[str] = rows[LABEL].to_pylist()
        order = np.random.default_rng(model.seed % 2**64).permutation(rows.num_rows)
        self.generated: list[int] = sorted(order[:generated_count].tolist())
        self._units = np.arange(rows.num_rows)
        if columns := model.split.columns or model.spine.entity_columns:
            self._units = (
                row_identity_keys(rows, columns)
                .combine_chunks()
                .dictionary_encode()
                .indices.to_numpy()
            )

    def evaluate(
        self, package: Path, rows: pa.Table, *, includes_base: bool = False
    ) -> list[Evaluated]:
        """Evaluates an adapter, and then its base. ``rows`` have the adapter's own features."""
        manifest, config = read_adapter_manifest(package), read_json(package / CONFIG_FILE)
        check_base_unchanged(base := BaseModel(manifest.base, manifest.base_digest))
        tokenizer = ChatTokenizer(manifest.base)
        prompts = render_prompts(manifest.family, manifest.prompt, rows)
        examples = [*map(tokenizer.example, prompts, self.expected)]
        job = ScoringJob(
            base=manifest.base,
            rank=config["r"],
            alpha=config["lora_alpha"],
            weights=(package / WEIGHTS_FILE).read_bytes(),
            examples=examples,
            generated=self.generated,
            limit=max(len(examples[row].answer) for row in self.generated) + _EXTRA_TOKENS,
            threads=self._model.resources.cpus,
            includes_base=includes_base,
        )
        tokens, results = np.array([len(each.answer) for each in examples], np.float64), []
        for scores in self._score(job):
            answers, matches = (
                [*map(tokenizer.decode, scores.answers)],
                np.full(len(tokens), np.nan),
            )
            for row, answer in zip(self.generated, answers, strict=True):
                expected = tokenizer.decode(examples[row].answer[:-1])  # with composed accents
                matches[row] = answer.strip() in (expected.strip(), self.expected[row].strip())
            outcomes = Outcomes(np.array(scores.losses), tokens, matches, self._units)
            results.append(Evaluated(outcomes, answers))
        check_base_unchanged(base)
        return results

    def compare(
        self,
        candidate: Outcomes,
        champion: Callable[[], Path],
        seen: SeenRows,
        plan: ServicePlan,
        join: FeatureJoiner,
    ) -> ChampionComparison | str:
        """Gives the champion its own prompt and features. Returns the reason if that fails."""
        is_seen, is_certain = seen.seen_mask(self._model, self._rows)
        unseen = np.flatnonzero(~is_seen).tolist()
        if not unseen or not is_certain:
            return "it may have been trained on the test rows"
        # As for other models, a small test set is compared as a whole, but not a small part of one.
        needed_count = min(MIN_UNSEEN_ROWS, self._rows.num_rows)
        if len(unseen) < needed_count:
            return f"only {len(unseen):,} test rows are new to it; test on newer rows"
        answered_count = len({*unseen} & {*self.generated})
        if self._model.metric == "exact_match" and answered_count < needed_count:
            return f"only {answered_count:,} answered rows are new to it; raise generated_rows"
        try:
            package = champion()
            rows = join_champion_features(
                self._rows, plan, read_adapter_manifest(package).plan, join
            )
            (evaluated,) = self.evaluate(package, rows)
        except (BadInput, DamagedData, NotFound) as error:
            return error.what
        outcomes = replace(evaluated.outcomes, tokens=candidate.tokens).take(unseen)
        description = f"the {len(unseen):,} test rows that it was not trained on"
        return ChampionComparison(
            candidate.take(unseen), outcomes, description if is_seen.any() else "the same rows"
        )
