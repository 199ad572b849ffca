"""A language model is trained, measured and gated as independent code says it should be."""

from __future__ import annotations

import json
import math
from dataclasses import replace
from pathlib import Path

import peft
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import torch
import transformers

from tests.support.app import direct_erasure
from tests.support.app.language_desk import FAMILY, LanguageDesk, tickets
from tests.support.findings.texts import finding_texts
from tests.support.tiny_models import save_tiny_model
from tondo.app.errors import BadInput, DefinitionError, TondoError
from tondo.genai_gateway.prompts.template import read_template
from tondo.training.language import network
from tondo.training.language.package import read_adapter_manifest
from tondo.training.language.tokens import ChatTokenizer, Example, write_examples
from tondo.training.language.trainer import LanguageTrainer, batch_indexes
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.resumable import Checkpoint

pytestmark = pytest.mark.thorough
MODEL_FILE = "models/triage/model.py"


@pytest.fixture
def desk(tmp_path):
    return LanguageDesk(tmp_path)


def reference_loss(model, tokenizer, rows):
    """The loss per answer token, one row at a time and with the library's own masking."""
    total = count = 0
    for prompt, answer in rows:
        turns = [{"role": "user", "content": prompt}, {"role": "assistant", "content": answer}]
        start = len(tokenizer.apply_chat_template(turns[:1], add_generation_prompt=True).input_ids)
        tokens = torch.tensor([tokenizer.apply_chat_template(turns).input_ids[:-1]])  # no newline
        labels = tokens.masked_fill(torch.arange(tokens.shape[1]) < start, -100)
        with torch.no_grad():
            total += model(tokens, labels=labels).loss.item() * (tokens.shape[1] - start)
        count += tokens.shape[1] - start
    return total / count


def test_the_metrics_are_those_of_plain_peft_on_features_as_of_each_row(desk):
    result, all_rows = desk.train(promote=True), tickets().to_pylist()
    answers = pq.read_table(Path(result["report"]).with_name("language-answers.parquet"))
    test_rows = [
        (f"{row['text']} {json.dumps(row['reply'].endswith('urgent'))}", row["reply"])
        for row in all_rows[-answers.num_rows :]
    ]
    assert answers["__expected"].to_pylist() == [answer for _, answer in test_rows]
    base = transformers.AutoModelForCausalLM.from_pretrained(desk.base, dtype=torch.float32)
    tokenizer, metrics = transformers.AutoTokenizer.from_pretrained(desk.base), result["metrics"]
    assert metrics["logloss_of_base"] == pytest.approx(reference_loss(base, tokenizer, test_rows))
    tuned = peft.PeftModel.from_pretrained(base, desk.package(1))
    assert metrics["logloss"] == pytest.approx(reference_loss(tuned, tokenizer, test_rows), 1e-5)
    assert answers["__answer"] == answers["__expected"]
    assert (metrics["exact_match"], metrics["exact_match_of_base"]) == (1, 0)
    assert result["promoted"]
    assert "same prompt and answer as a training row" in str(finding_texts(result))
    assert desk.store.model(f"{FAMILY}:1")["framework"] == "language"


def test_a_version_must_beat_its_base_and_the_champion(desk):
    assert "not better than the base model's" in desk.train(learning_rate=0, rounds=1)["held"]
    champion = desk.train(promote=True)
    desk.edit("definitions.py", "f.days(90)) > 0", "f.days(1)) > 0")
    desk.store.apply(desk.project)
    worse = desk.train(promote=True, prompt="{{text}} {{history:is_repeat}}!", rounds=20)
    assert "is worse than the champion's" in worse["held"]
    # The champion keeps its own prompt, and its own definition of the feature.
    assert worse["champion"]["logloss"] == pytest.approx(champion["value"], rel=1e-4)
    early = {
        f"{name}_until": f"2024-02-{day}T00:00Z"
        for name, day in (("train", "01"), ("validate", "05"), ("test", 10))
    }
    assert "may have been trained on the test rows" in desk.train(rounds=20, **early)["held"]
    desk.edit(MODEL_FILE, "rounds=60,", 'rounds=60, metric="exact_match",')
    few = desk.train(generated_rows=3)
    assert "only 3 answered rows are new to it" in few["held"]
    assert "metrics are rough estimates" in str(finding_texts(few))


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"prompt": "{{txt}}"}, "txt is not a key, request field or feature"),
        ({"prompt": "Hello"}, "has no placeholders"),
        ({"prompt": "{{text}} {is_repeat}"}, "{is_repeat} is not a valid placeholder"),
        ({"prompt": "{{text}} {{history: is_repeat}}"}, "is not a valid placeholder"),
        ({"prompt": "{{text}} {{amount | round}}"}, "is not a valid placeholder"),
        ({"prompt": "{{text}}<|im_end|>"}, "rows contain one of the base model's control tokens"),
        ({"max_tokens": 10}, "rows have more than 10 tokens"),
        ({"ranks": 3}, "unknown language model parameter"),
        ({"base": "nowhere"}, "not found"),
    ],
)
def test_a_mistake_is_refused_before_training(desk, settings, text):
    with pytest.raises(TondoError, match=text):
        desk.train(**settings)


def test_rows_that_would_be_served_differently_are_reported(desk):
    row = tickets().to_pylist()[-1] | {"customer_id": "new", "text": "I am jane@example.com"}
    desk.store.ingest("tickets", pa.Table.from_pylist([row]))
    assert "1 test rows have personal data" in str(finding_texts(desk.train(rounds=1)))
    desk.store.ingest("tickets", pa.Table.from_pylist([row | {"customer_id": "x", "reply": " "}]))
    with pytest.raises(BadInput, match="1 rows have an empty answer"):
        desk.train(rounds=1)


def test_a_champion_is_not_scored_on_other_weights(desk):
    desk.train(promote=True, rounds=20)
    save_tiny_model(desk.base, seed=1)
    result = desk.train(promote=True, rounds=20)
    assert ("has changed since" in result["held"], result["champion"]) == (True, None)
    save_tiny_model(desk.base)
    assert desk.train(rounds=20)["champion"] is not None


def test_the_remarks_count_the_rows_that_the_best_checkpoint_saw(desk):
    assert "saw only 16 of 160 rows" in str(finding_texts(desk.train(rounds=2)))
    desk.edit(MODEL_FILE, "rounds=60,", "rounds=60, report_every=2, early_stopping=1,")
    remarks = finding_texts(desk.train(learning_rate=0))
    assert "at step 2 of 60, and had seen 16 of 160 rows" in str(remarks)


def test_what_does_not_apply_to_a_language_model_is_refused(desk, tmp_path):
    desk.train(promote=True, rounds=5)
    for action in (
        lambda: desk.store.export_model(f"{FAMILY}:1", tmp_path / "model.tondo"),
        lambda: desk.store.rebuild(f"{FAMILY}:1"),
        lambda: desk.store.backtest(FAMILY, every="7d", local=True),
    ):
        with pytest.raises(TondoError, match="is a language model"):
            action()
    (desk.project / "deployment.yaml").write_text(
        f"apiVersion: tondo/v1\nkind: Deployment\nmetadata: {{name: d}}\nspec: {{family: {FAMILY}}}"
    )
    with pytest.raises(DefinitionError, match="which the gateway serves"):
        desk.store.apply(desk.project)
    desk.edit(MODEL_FILE, "rounds=60", "refit=True")
    with pytest.raises((BadInput, DefinitionError), match="does not support refit"):
        desk.store.apply(desk.project)


def test_every_version_accepts_all_inputs_of_the_service(desk):
    desk.train(rounds=1, generated_rows=1, prompt="{{text}}")
    prompt = {**read_adapter_manifest(desk.package(1)).prompt, "model": "triage"}
    assert set(read_template("triage", 1, prompt).input_names) == {"customer_id", "text", "amount"}


def test_an_erasure_removes_the_answers_that_name_the_entity(desk):
    folder = Path(desk.train(rounds=2, prompt="{{customer_id}}")["report"]).parent
    assert [file.name for file in folder.rglob("*.parquet")] == ["language-answers.parquet"]
    path = folder / "language-answers.parquet"
    rows = pq.read_table(path).to_pylist()
    library, key = desk.platform.library(), rows[0]["customer_id"]
    mention, *others = (row for row in rows if row["customer_id"] != key)
    mention["__answer"] = f"Ask {key}."
    pq.write_table(pa.Table.from_pylist(rows, pq.read_schema(path)), path)
    subject = direct_erasure.parse_subject(library, "customer", {"customer_id": key})
    assert direct_erasure.erase(desk.platform, library, subject, lambda *_: None)["complete"]
    assert pq.read_table(path).to_pylist() == others != []


@pytest.fixture
def job(tmp_path):
    base = str(save_tiny_model(tmp_path / "base"))
    tokenizer, rows = ChatTokenizer(base), tickets(21).to_pylist()
    examples = [
        tokenizer.example([{"role": "user", "content": row["text"] * (n % 3 + 1)}], row["reply"])
        for n, row in enumerate(rows)
    ]
    file = write_examples(tmp_path / "rows.parquet", examples)
    parameters = {"base": base, "prompt": "-", "learning_rate": 0.01, "batch_size": 5}
    return TrainingJob("job", file, file, parameters, 9, 0, 4, 7, "logloss")


def test_resuming_from_any_checkpoint_gives_the_same_adapter(job):
    trainer, checkpoints = LanguageTrainer(), []
    rows = trainer.load_rows(job)
    last = trainer.train(rows, job, Checkpoint(), checkpoints.append, lambda step: step in (2, 5))
    assert [each.rounds for each in checkpoints] == [2, 4, 5, 8, 9]
    assert len(last.curve["logloss"]) == 3
    for checkpoint in checkpoints:
        assert trainer.train(rows, job, checkpoint, lambda _: None) == last


def test_a_batch_in_several_passes_learns_the_same(job, monkeypatch):
    whole = LanguageTrainer().fit(job, lambda _: None)
    monkeypatch.setattr(network, "_BATCH_TOKENS", 60)
    in_parts = LanguageTrainer().fit(job, lambda _: None)
    assert in_parts.curve["logloss"] == pytest.approx(whole.curve["logloss"], rel=1e-4)


def test_the_best_checkpoint_is_kept_when_training_stops_early(job, monkeypatch):
    losses = iter([3.0, 1.0, 2.0, 2.0, math.nan] * 2)
    monkeypatch.setattr(LanguageTrainer, "_validate", lambda *_: next(losses))
    fitted = LanguageTrainer().fit(replace(job, rounds=99, early_stopping=2), lambda _: None)
    assert (fitted.best_round, fitted.curve["logloss"]) == (8, (3.0, 1.0, 2.0, 2.0))


def test_each_epoch_has_every_row_once():
    rows = [row for step in range(1, 8) for row in batch_indexes(7, 3, seed=-1, step=step)]
    assert [sorted(rows[start : start + 7]) for start in (0, 7, 14)] == [[*range(7)]] * 3
    assert rows[:7] != rows[7:14]


def test_a_large_pass_keeps_less_memory_and_has_the_same_gradients(tmp_path, monkeypatch):
    save_tiny_model(tmp_path, "qwen3")
    config = json.loads((tmp_path / "config.json").read_text())
    (tmp_path / "config.json").write_text(json.dumps(config | {"attention_dropout": 0.5}))
    model = network.AdaptedModel(str(tmp_path), 4, 8, "cpu")
    model.load({name: torch.randn_like(p) / 10 for name, p in model.parameters.items()})
    examples = [Example([*range(5, 9 + n)], [*range(20, 90 + n)]) for n in range(8)]

    def run_pass():
        sizes = {}

        def keep(tensor):
            sizes[tensor.untyped_storage().data_ptr()] = tensor.untyped_storage().nbytes()
            return tensor

        with torch.autograd.graph.saved_tensors_hooks(keep, lambda tensor: tensor):
            (losses,) = model.losses(examples)
        gradients = torch.autograd.grad(losses.sum(), [*model.parameters.values()])
        return sum(sizes.values()), [losses, *gradients]

    full_bytes, expected = run_pass()
    monkeypatch.setattr(network, "_MAX_ACTIVATION_BYTES", full_bytes // 2)
    kept_bytes, results = run_pass()
    assert kept_bytes < full_bytes / 4
    assert all(map(torch.equal, results, expected))
