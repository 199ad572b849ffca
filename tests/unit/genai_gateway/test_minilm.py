"""Embeddings by the real small model, against its original weights in another library."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from tests.conftest import ROOT
from tests.support.genai_gateway.gateway_exchange import answers
from tests.support.genai_gateway.gateway_world import Got, chat
from tondo.genai_gateway import embedder
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.errors import ConfigurationError
from tondo.training.package.columns import load_tokenizer
from tondo.training.trainers.pretrained import pretrained_file

CONFIG: Json = {
    "providers": {"local": {"schema": "minilm"}},
    "models": {"embed": {"targets": [{"provider": "local", "model": "all-MiniLM-L6-v2"}]}},
}
TEXTS = (
    "hello",
    "The quick brown fox — jumps over 13 dogs, né? 你好 unaffable",
    "Everything that is in the first 256 tokens counts. " * 40,
)
OPEN = "from tondo.genai_gateway.embedder import open_minilm; open_minilm()"


@pytest.fixture(scope="module")
def model() -> embedder.MiniLm:
    """The model, opened once."""
    return embedder.open_minilm()


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the model's files, made by the command that the hint tells."""
    folder = tmp_path_factory.mktemp("minilm")
    hf, *arguments = embedder.DOWNLOAD_COMMAND.split()
    command = [str(Path(sys.executable).with_name(hf)), *arguments, str(folder)]
    subprocess.run(command, check=True, capture_output=True)
    return folder


def test_sentences_are_as_near_as_published(model: embedder.MiniLm) -> None:
    """The similarities that the model's own page prints for its example."""
    wanted = {
        "That is a very happy person": 0.9429,
        "That is a happy dog": 0.6946,
        "Today is a sunny day": 0.2569,
    }
    person = model.embed(model.tokenize("That is a happy person"))
    for sentence, similarity in wanted.items():
        found = float(person @ model.embed(model.tokenize(sentence)))
        assert found == pytest.approx(similarity, abs=2e-4)


@pytest.mark.thorough
def test_the_vectors_are_those_of_the_original(model: embedder.MiniLm) -> None:
    """The weights that the model's authors published give the same tokens and numbers in torch."""
    # Not at the top, because this file also tests an installation without PyTorch.
    import torch

    from tondo.training.package.runtimes.transformer import TextNetwork
    from tondo.training.trainers.text import read_arguments, read_tensors

    name = "sentence-transformers/all-MiniLM-L6-v2"
    tokenize = load_tokenizer(pretrained_file(name, "tokenizer.json").read_text("utf-8"), 256)
    arguments = read_arguments(name, 256, 1)
    network = TextNetwork(**arguments).eval()
    network.load_state_dict(read_tensors(name, arguments), strict=False)
    network.answer = torch.nn.Identity()
    for text in TEXTS:
        tokens = model.tokenize(text)
        tokens = tokens if len(tokens) <= 256 else [*tokens[:255], tokens[-1]]
        assert tokens == tokenize(text)
        with torch.inference_mode():
            pooled = network.raw(torch.tensor([tokens], dtype=torch.float32))[0]
        wanted = (pooled / pooled.norm()).numpy()
        assert np.abs(model.embed(tokens) - wanted).max() < 1e-5


def embeddings(config: Json, *bodies: Json) -> list[Got]:
    """What a gateway answers to requests for embeddings."""
    return answers(config, *({"model": "embed", **body} for body in bodies), path="embeddings")


def test_all_of_a_long_text_counts(model: embedder.MiniLm) -> None:
    """What follows the part that the model reads at once changes the vector, by its length."""
    cats, dogs = "The cat sleeps on the sofa. " * 50, "The dog runs in the park. " * 50
    both, cat, dog = (model.embed(model.tokenize(text)) for text in (cats + dogs, cats, dogs))
    assert float(both @ both) == pytest.approx(1, abs=1e-5)
    assert float(both @ cat) == pytest.approx(float(both @ dog), abs=0.1)
    assert min(float(both @ cat), float(both @ dog)) > float(cat @ dog)


def test_embeddings_over_the_gateway(model: embedder.MiniLm) -> None:
    """Texts and their token numbers have the same vector; the usage counts tokens."""
    tokens = model.tokenize("good night")
    texts, numbers = embeddings(
        CONFIG, {"input": ["good morning", "good night"]}, {"input": tokens}
    )
    data = texts.json()
    assert [len(row["embedding"]) for row in data["data"]] == [384, 384]
    assert data["usage"]["prompt_tokens"] == 8
    assert data["data"][1]["embedding"] == numbers.json()["data"][0]["embedding"]


@pytest.mark.parametrize(
    ("body", "field"),
    [
        ({"input": "x", "dimensions": 5}, "dimensions"),
        ({"input": "x", "colour": "red"}, "colour"),
        ({"input": [101, 30_522]}, "input"),
        ({"input": [-1]}, "input"),
        ({"input": [[10**18]]}, "input"),
        ({"input": [4438, 311, 471, 459, 2015]}, "input"),
        ({"input": "word " * 8_192}, "input"),
    ],
)
def test_what_the_model_cannot_do_is_refused_by_name(body: Json, field: str) -> None:
    """Other dimensions, unknown fields, tokens of another vocabulary, and too long texts."""
    (got,) = embeddings(CONFIG, body)
    assert (got.status, got.json()["error"]["param"]) == (400, field)


def test_it_does_not_chat() -> None:
    """A chat request is refused."""
    (got,) = answers(CONFIG, chat(model="embed"))
    assert got.status == 400


@pytest.mark.thorough
def test_a_folder_takes_the_place_of_hugging_face(folder: Path, model: embedder.MiniLm) -> None:
    """The setting names a folder with the model's files, for embeddings and for topics."""
    steps = [{"step": "topics", "topics": {"law": ["Can I sue my landlord?"]}}]
    config = {**CONFIG, "minilm_folder": str(folder), "policies": {"p": {"steps": steps}}}
    (got,) = embeddings(config, {"input": "hello"})
    wanted = model.embed(model.tokenize("hello"))
    np.testing.assert_array_equal(np.float32(got.json()["data"][0]["embedding"]), wanted)


def test_other_files_are_refused(folder: Path, tmp_path: Path) -> None:
    """One changed byte, or a missing file, ends with what to run."""
    words = bytearray((folder / embedder.VOCABULARY_FILE).read_bytes())
    (tmp_path / embedder.VOCABULARY_FILE).write_bytes(words)
    with pytest.raises(ConfigurationError, match=r"onnx/model\.onnx cannot be read") as caught:
        embedder.open_minilm(str(tmp_path))
    assert embedder.DOWNLOAD_COMMAND in caught.value.hint
    words[len(words) // 2] ^= 1
    (tmp_path / embedder.VOCABULARY_FILE).write_bytes(words)
    (got,) = embeddings({**CONFIG, "minilm_folder": str(tmp_path)}, {"input": "hello"})
    assert got.status == 502
    assert f"{embedder.VOCABULARY_FILE} is corrupt" in got.json()["error"]["message"]


def test_the_manual_tells_the_same_command() -> None:
    """The page about the gateway downloads the revision that it reads."""
    assert embedder.DOWNLOAD_COMMAND in (ROOT / "docs/reference/gateway.md").read_text()


def test_without_a_network_the_hint_has_the_way_out(tmp_path: Path) -> None:
    """Where Hugging Face cannot be reached, the error names the command and the setting."""
    alone = {**os.environ, "HF_HOME": str(tmp_path), "HF_HUB_OFFLINE": "1"}
    done = subprocess.run([sys.executable, "-c", OPEN], env=alone, capture_output=True, text=True)
    assert "all-MiniLM-L6-v2 cannot be downloaded" in done.stderr
    assert "set `minilm_folder: FOLDER`" in done.stderr
