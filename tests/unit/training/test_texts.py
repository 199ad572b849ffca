"""A pretrained transformer learns from texts, and is served without the library that made it."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import torch

from tests.support.training.learnable_flights import flights_frame, flights_model, flights_plan
from tests.support.training.trained import trained
from tondo.features import ref
from tondo.features.errors import BadInput, DefinitionError
from tondo.training.dataset import TrainingFrame, make_dataset
from tondo.training.definition.parameters import check_parameters
from tondo.training.package.runtimes.transformer import TextNetwork
from tondo.training.rows.spine import LABEL
from tondo.training.trainers.text import TextTrainer, read_arguments, read_tensors

ROWS = 200
MINILM = "sentence-transformers/all-MiniLM-L6-v2"
SAID = {
    "food": ["The soup was cold", "A delicious dessert", "They burnt my steak", "Fresh bread"],
    "money": ["You charged me twice", "I want a refund", "The invoice is wrong", "Too expensive"],
    "travel": ["My flight was late", "The train broke down", "We missed the bus", "A long drive"],
}
"""Sentences of the training rows; the test rows have others of the same meaning."""
NEW = {
    "food": ["The salad tasted awful", "Great pizza"],
    "money": ["My credit card was debited again", "What does it cost?"],
    "travel": ["The airport was closed", "Our ferry never came"],
}


def frame_of(folder: Path) -> TrainingFrame:
    """Rows with a sentence, and its topic as the label."""
    random, table = np.random.default_rng(0), flights_frame(ROWS)
    topics = random.choice(list(SAID), ROWS)
    known = [random.choice(SAID[topic]) for topic in topics[: ROWS * 8 // 10]]
    new = [random.choice(NEW[topic]) for topic in topics[len(known) :]]
    for name, values in ((LABEL, topics), ("leg__dest", [*known, *new])):
        table = table.set_column(table.column_names.index(name), name, pa.array(values))
    pq.write_table(table, folder / "frame.parquet")
    return TrainingFrame(flights_plan(), (folder / "frame.parquet",), {"id": "", "snapshots": {}})


@pytest.mark.thorough
def test_texts_are_told_apart_by_their_meaning(tmp_path: Path) -> None:
    """It knows the topic of sentences whose words it never saw, also one row at a time."""
    model = flights_model(
        ROWS,
        framework="text",
        answer="classes",
        metric="accuracy",
        parameters={"pretrained": MINILM, "max_tokens": 16},
        rounds=6,
        early_stopping=2,
    )
    result = trained(tmp_path, frame_of(tmp_path), model, TextTrainer())
    assert result.version.primary is not None
    assert result.version.primary > 0.9
    package = result.package
    assert package.manifest.parity.rows == ROWS // 5
    row = {output.column: None for output in package.plan.outputs}
    rows = [tuple({**row, "leg__dest": text}.values()) for text in ("The hotel bill", None)]
    scores = package.open_runtime().predict(package.prepare(rows))
    assert package.manifest.answer.predicted_classes(scores)[0] == "money"
    assert np.isfinite(scores[1]).all()


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["bert", "roberta"])
def test_a_transformer_computes_as_its_library_does(tmp_path: Path, kind: str) -> None:
    """The vectors of the last layer are those of the library transformers, padded or not."""
    import transformers

    config = {"vocab_size": 50, "hidden_size": 8, "num_attention_heads": 2, "num_hidden_layers": 3}
    made = {
        "bert": (transformers.BertConfig, transformers.BertModel),
        "roberta": (transformers.RobertaConfig, transformers.RobertaModel),
    }
    settings, model = made[kind]
    torch.manual_seed(0)
    original = model(settings(**config, intermediate_size=16, max_position_embeddings=12)).eval()
    original.save_pretrained(tmp_path)
    arguments = read_arguments(str(tmp_path), 6, 2)
    network = TextNetwork(**arguments).eval()
    network.load_state_dict(read_tensors(str(tmp_path), arguments), strict=False)
    network.answer = torch.nn.Identity()
    texts = [[3, 7, 9, 4], [5, 6]]
    rows = torch.tensor([text + [torch.nan] * (6 - len(text)) for text in texts])
    with torch.inference_mode():
        wanted = [original(torch.tensor([text])).last_hidden_state[0].mean(0) for text in texts]
        torch.testing.assert_close(network.raw(rows), torch.stack(wanted), atol=1e-5, rtol=1e-4)


def test_a_model_that_cannot_start_says_what_to_write(tmp_path: Path) -> None:
    """No pretrained model, an empty folder, a column without text: each is named with a remedy."""
    with pytest.raises(BadInput, match="does not specify a pretrained model") as caught:
        check_parameters(flights_model(framework="text", parameters={}))
    assert "all-MiniLM-L6-v2" in caught.value.hint
    frame = frame_of(tmp_path)
    empty = flights_model(ROWS, framework="text", parameters={"pretrained": str(tmp_path)})
    with pytest.raises(BadInput, match=r"has no tokenizer\.json"):
        make_dataset(empty, frame)
    columns, parameters = {"far": ref("leg:distance")}, {"pretrained": MINILM}
    with pytest.raises(DefinitionError, match="'far' is not a string"):
        make_dataset(
            flights_model(ROWS, framework="text", parameters=parameters, columns=columns), frame
        )
