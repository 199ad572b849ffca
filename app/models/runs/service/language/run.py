"""A training run of a language model: examples, adapter, evaluation and registration."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import orjson
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.catalog.model_versions import overall_test_metrics
from tondo.app.catalog.specs import CHAMPION
from tondo.app.control.client import ControlledGallery
from tondo.app.data.features import unmaterialized_views
from tondo.app.errors import BadInput, Unavailable
from tondo.app.models.runs.results import TrainingResult
from tondo.app.models.runs.service import run_folder, run_result
from tondo.app.models.runs.service.backtesting.files import ANSWERS_FILE, work_folder
from tondo.app.models.runs.service.language.base_model import fetch_base_model
from tondo.app.models.runs.service.language.evaluation import Evaluated, Evaluator, create_scorer
from tondo.app.models.runs.service.language.prompts import build_prompt, render_prompts
from tondo.app.models.runs.service.model_files import find_project_dir
from tondo.app.models.runs.service.promoting import open_gatekeeper
from tondo.app.models.runs.service.run import Run
from tondo.app.models.runs.service.trainers import create_trainer
from tondo.features.batch.bad_value_remarks import without_tracebacks
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.features.system.extras import is_module_missing, module_install_hint
from tondo.features.values.number_text import format_score
from tondo.genai_gateway.guardrails.personal import create_pii_detector
from tondo.training.dataset import TrainingFrame, split_rows
from tondo.training.definition.recorded_settings import recorded_settings
from tondo.training.gallery import Gallery, Lineage, Metric, ModelVersion, aliases_of
from tondo.training.gates.learned_rows import load_seen_rows
from tondo.training.gates.promotion import Hold, Promote
from tondo.training.language.gates import ChampionComparison, apply_gates
from tondo.training.language.package import (
    AdapterManifest,
    adapter_config,
    sample_messages,
    write_adapter,
)
from tondo.training.language.settings import FRAMEWORK, LanguageSettings, language_settings
from tondo.training.language.tokens import ChatTokenizer, Example, Messages, write_examples
from tondo.training.progress import Progress
from tondo.training.provenance import library_versions
from tondo.training.rows.spine import LABEL
from tondo.training.run import Evidence
from tondo.training.run_inputs import RunInputs
from tondo.training.trainers.port import FittedModel, TrainingJob

_MAX_VALIDATION_ROWS = 500
"""They are scored at every checkpoint, and need only rank the checkpoints."""
_FEW_TEST_ROWS = 100

_DATE_REMARK = Finding(
    "input-values",
    "the base model's chat template adds today's date to each prompt, so a server's prompts will "
    "differ from those of the training",
)


@dataclass(frozen=True, slots=True)
class LanguageRun(Run):
    """Shares with other runs their rows, trainers, gates and records."""

    def _execute(self) -> TrainingResult:
        request = self.request
        if request.file or request.search or request.backtest or request.last or request.first:
            raise BadInput(
                f"{self.model.family} is a language model, which can only be trained as a whole",
                f"Run: tondo train {self.model.family}",
            )
        for module in filter(is_module_missing, ("peft", "transformers")):
            raise Unavailable(f"fine-tuning needs {module}", module_install_hint(module))
        return Run._execute(self)

    def _train_and_evaluate(self) -> TrainingResult:
        model, gallery = self.model, ControlledGallery(self.platform, self.commands)
        settings, plans = (
            language_settings(model.family, model.parameters),
            self._row_source.resolve_plans(),
        )
        prompt = build_prompt(model.family, settings, plans[model.service])
        frames = self._row_source.build_frames(plans, None, gallery)
        inputs = RunInputs(self.request.run_id, frames, self.folder, self.code, plans)
        base = fetch_base_model(settings.base, find_project_dir(self.file), self._report_progress)
        digest = run_result.inputs_digest(model, inputs) + base.digest[:8]
        if self.request.if_new and (known := run_result.version_with_inputs(self.platform, digest)):
            return run_result.unchanged_result(model.family, known, self.request.run_id)

        frame, tokenizer = frames[model.service], ChatTokenizer(base.name)
        splits = split_rows(model, pq.read_table([*map(str, frame.paths)]))
        self._report_progress(Progress("tokenize"))
        examples = {
            name: self._tokenize(tokenizer, prompt, rows, settings) for name, rows in splits.items()
        }
        sample_tokens = len(tokenizer.prompt(sample_messages(prompt)))
        manifest = AdapterManifest(
            model.family,
            base.name,
            base.digest,
            prompt,
            frame.plan,
            sample_tokens,
            tokenizer.control_tokens,
        )
        # The tokens spell out the rows, so they must not outlive the run.
        with work_folder(self.folder) as work:
            job = self._build_job(work, examples, settings, base.name)
            self._report_progress(Progress("train", 0, job.rounds, rows=settings.batch_size))
            trainer = create_trainer(self.platform, model, self.cluster, self._exchange)
            fitted, package = trainer.fit(job, self._report_progress), work / "package"
            config = adapter_config(settings.rank, settings.alpha, _adapted_modules(fitted.model))
            write_adapter(package, manifest, fitted.model, config)
            remarks = [
                *_step_remarks(len(examples["train"]), settings.batch_size, job.rounds, fitted),
                *_data_remarks(examples),
                *_personal_data_remarks(render_prompts(model.family, prompt, splits["test"])),
                *([_DATE_REMARK] if tokenizer.adds_date else []),
                *map(without_tracebacks, self._data_remarks(inputs)),
            ]
            result = self._evaluate_and_register(package, frame, splits["test"], fitted, remarks)
        result = with_findings(result, remarks)
        result["toMaterialize"] = unmaterialized_views(self.platform.online(), frame.plan)
        result["inputs"] = digest
        return result

    def _tokenize(
        self,
        tokenizer: ChatTokenizer,
        prompt: Mapping[str, Any],
        rows: pa.Table,
        settings: LanguageSettings,
    ) -> list[Example]:
        family, answers = self.model.family, rows[LABEL].to_pylist()
        prompts = [*render_prompts(family, prompt, rows)]
        if count := sum(
            any(map(tokenizer.has_special_token, [answer, *(each["content"] for each in messages)]))
            for messages, answer in zip(prompts, answers, strict=True)
        ):
            raise BadInput(
                f"{family}: {count:,} rows contain one of the base model's control tokens",
                "Remove those from the texts. The chat template adds them where they belong.",
            )
        if count := sum(not answer.strip() for answer in answers):
            raise BadInput(
                f"{family}: {count:,} rows have an empty answer, which no route could return",
                "Give them an answer such as none, or leave them out with where=….",
            )
        examples = [*map(tokenizer.example, prompts, answers)]
        if too_long := [each.length for each in examples if each.length > settings.max_tokens]:
            raise BadInput(
                f"{family}: {len(too_long):,} rows have more than {settings.max_tokens:,} tokens",
                f"Add --set max_tokens={max(too_long)}, or leave them out with where=….",
            )
        return examples

    def _build_job(
        self,
        folder: Path,
        examples: Mapping[str, Sequence[Example]],
        settings: LanguageSettings,
        base: str,
    ) -> TrainingJob:
        model, train, validate = self.model, examples["train"], examples["validate"]
        stride = math.ceil(len(validate) / _MAX_VALIDATION_ROWS)
        return TrainingJob(
            name=f"{model.family}-{self.request.run_id}",
            train=write_examples(folder / "train.parquet", train),
            validate=write_examples(folder / "validate.parquet", validate[::stride]),
            parameters={**model.parameters, "base": base},
            rounds=math.ceil(settings.epochs * len(train) / settings.batch_size) or model.rounds,
            early_stopping=model.early_stopping,
            report_every=model.report_interval,
            seed=model.seed,
            metric="logloss",
            threads=model.resources.cpus,
        )

    def _evaluate_and_register(
        self,
        package: Path,
        frame: TrainingFrame,
        rows: pa.Table,
        fitted: FittedModel,
        remarks: Sequence[Finding],
    ) -> TrainingResult:
        model, platform = self.model, self.platform
        gallery = ControlledGallery(platform, self.commands)
        self._report_progress(Progress("evaluate"))
        generated_count = language_settings(model.family, model.parameters).generated_rows
        evaluator = Evaluator(model, rows, generated_count, create_scorer(model, self.cluster))
        candidate, base = evaluator.evaluate(package, rows, includes_base=True)
        comparison: ChampionComparison | str = ""
        if champion := None if self.request.is_trial else self._find_champion(gallery):
            comparison = evaluator.compare(
                candidate.outcomes,
                partial(platform.artifacts().path, champion.digest),
                load_seen_rows(champion, platform.home.training_sets),
                frame.plan,
                self._row_source.create_champion_join([frame]),
            )
        max_loss = platform.settings.training.max_loss
        decision = apply_gates(model, candidate.outcomes, base.outcomes, comparison, max_loss)
        metrics, base_metrics = candidate.outcomes.metrics(), base.outcomes.metrics()
        result: TrainingResult = {
            **run_result.unregistered_result(self.request.run_id, model, metrics),
            "why": f"trained on a sample of {self.request.sample}",
            "baselines": {"base model": base_metrics[str(model.metric)]},
            "trainingSeconds": fitted.seconds,
            "notes": self._save_answers(evaluator, frame, rows, candidate, base),
        }
        if self.request.is_trial:
            return result
        run_folder.commit(self.folder)
        draft = self._build_draft(platform.artifacts().put(package), frame, gallery)
        stored_metrics = metrics | {
            f"{name}_of_base": value for name, value in base_metrics.items()
        }
        version = gallery.create(
            replace(draft, metrics=tuple(Metric(*each) for each in stored_metrics.items()))
        )
        alone = apply_gates(model, candidate.outcomes, base.outcomes, "", max_loss)
        evidence = Evidence(alone, decision, self._proven_leaks(frame.plan))
        check = self._record_check(champion, evidence, remarks)
        with open_gatekeeper(platform) as keeper:
            if isinstance(decision, Promote) and (
                reason := keeper.objection(version, champion, check)
            ):
                decision = Hold(reason)
        decision, is_promoted = self._promote_if_requested(version, decision, check)
        result |= {
            "version": version.version,
            "digest": version.digest,
            "metrics": overall_test_metrics(version),
            "parameters": recorded_settings(model),
            "champion": None if isinstance(comparison, str) else comparison.champion.metrics(),
            "notCompared": comparison if isinstance(comparison, str) else "",
            "promotable": isinstance(decision, Promote),
            "why": decision.why,
            "promoted": is_promoted,
            "report": str(self.folder / "report.json"),
        }
        if isinstance(decision, Hold):
            result["held"] = decision.why
        _write_report(Path(result["report"]), version, result, fitted)
        return result

    def _save_answers(
        self,
        evaluator: Evaluator,
        frame: TrainingFrame,
        rows: pa.Table,
        candidate: Evaluated,
        base: Evaluated,
    ) -> list[str]:
        """Writes the answered rows with their inputs, and returns notes about them."""
        inputs = [self.model.spine.time, *frame.plan.key_columns, *frame.plan.request_columns]
        table = rows.select([*dict.fromkeys(inputs)]).take(evaluator.generated)
        expected = [evaluator.expected[row] for row in evaluator.generated]
        answers = {"__expected": expected, "__answer": candidate.answers, "__base": base.answers}
        for name, texts in answers.items():
            table = table.append_column(name, pa.array(texts, pa.string()))
        pq.write_table(table, self.folder / ANSWERS_FILE)
        ours, theirs = (each.outcomes.metrics()["exact_match"] or 0 for each in (candidate, base))
        return [
            f"exact_match {format_score(ours)} on {table.num_rows:,} test rows "
            f"(base model: {format_score(theirs)})",
            f"answers: {self.folder / ANSWERS_FILE}",
        ]

    def _build_draft(self, digest: str, frame: TrainingFrame, gallery: Gallery) -> ModelVersion:
        model, plan, code = self.model, frame.plan, self.code
        champion = aliases_of(gallery.history(model.family)).get(CHAMPION)
        expiry = model.expires_after and self.platform.clock.now() + model.expires_after
        return ModelVersion(
            family=model.family,
            digest=digest,
            service=model.service,
            primary_metric=str(model.metric),
            lineage=Lineage(
                run_id=self.request.run_id,
                code_digest=code.digest,
                commit=code.commit,
                dirty=code.dirty,
                parameters=recorded_settings(model),
                training_set=str(frame.record["id"]),
                snapshots=dict(frame.record["snapshots"]),
                features={each.role: each.view.fingerprint for each in plan.views},
                parents=() if champion is None else (champion,),
                environment=library_versions("peft", "transformers"),
            ),
            framework=FRAMEWORK,
            runtime="gateway",
            inputs={
                "entities": dict(plan.key_columns),
                "request": dict(plan.request_columns),
                "label": model.spine.label_text(),
                **code.version_inputs(),
            },
            owner=model.owner,
            description=model.description,
            expires_at=expiry,
        )


def _write_report(
    path: Path, version: ModelVersion, result: TrainingResult, fitted: FittedModel
) -> None:
    report = {
        "version": version.name,
        "digest": version.digest,
        "decision": {"action": "Promote" if result["promotable"] else "Hold", "why": result["why"]},
        "metrics": result["metrics"],
        "champion": result["champion"],
        "training": {
            "best_round": fitted.best_round,
            "seconds": fitted.seconds,
            "attempts": fitted.attempts,
            "curve": fitted.curve,
        },
    }
    path.write_bytes(orjson.dumps(report, option=orjson.OPT_INDENT_2))


def _adapted_modules(weights: bytes) -> list[str]:
    """Reads the names of the adapted layers from the header of a safetensors file."""
    header = orjson.loads(weights[8 : 8 + int.from_bytes(weights[:8], "little")])
    return [*{name.split(".")[-3] for name in header if ".lora_" in name}]


def _personal_data_remarks(prompts: Iterable[Messages]) -> Iterator[Finding]:
    detector = create_pii_detector()
    if count := sum(any([*detector.find(m["content"])] for m in each) for each in prompts):
        yield Finding(
            "personal-data",
            f"{count:,} test rows have personal data in their prompts. The policy standard "
            "replaces that, so a route would prompt the model differently",
            "To keep the prompts as they are, give the Adapter a policy whose pii step only "
            "flags it.",
        )


def _step_remarks(
    row_count: int, batch_size: int, planned_steps: int, fitted: FittedModel
) -> Iterator[Finding]:
    learned_count = min(fitted.best_round * batch_size, row_count)
    if fitted.best_round < planned_steps:
        yield Finding(
            "partial-training",
            f"The best checkpoint was at step {fitted.best_round:,} of {planned_steps:,}, and "
            f"had seen {learned_count:,} of {row_count:,} rows. Later steps did not improve "
            "on it.",
        )
    elif learned_count < row_count:
        yield Finding(
            "partial-training",
            f"The training saw only {learned_count:,} of {row_count:,} rows",
            "To use all of them, add --set epochs=1.",
        )


def _data_remarks(examples: Mapping[str, Sequence[Example]]) -> Iterator[Finding]:
    def key(example: Example) -> bytes:
        return hashlib.sha256(orjson.dumps([*example])).digest()

    train, test = examples["train"], examples["test"]
    if len(test) < _FEW_TEST_ROWS:
        yield Finding(
            "few-test-rows",
            f"There are only {len(test):,} test rows, so all metrics are rough estimates.",
        )
    learned = {*map(key, train)}
    if repeated := sum(key(example) in learned for example in test):
        yield Finding(
            "test-overlap",
            f"{repeated:,} of {len(test):,} test rows have the same prompt and answer as a "
            "training row, so the metrics may overstate how well it answers new prompts.",
        )
