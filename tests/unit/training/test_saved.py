"""Models that only MLflow's client can load, served in a process of their own."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from tests.support.training.pipelines import NUMBERS, dataset, packaged
from tondo.features.errors import BadInput
from tondo.training.dataset import Dataset
from tondo.training.package.mlflow import pack_mlflow_model
from tondo.training.package.own_code.process import CodeFailed
from tondo.training.trainers.estimators.pickled import import_pickle

__all__ = ["dataset"]
SAVE = f"""
import sys

import mlflow
import numpy as np
import pandas as pd
import torch

kind, path = sys.argv[1:]
rows = pd.DataFrame(np.ones((2, 4)), columns={NUMBERS})


class Sum(mlflow.pyfunc.PythonModel):
    def predict(self, context, model_input, params=None):
        total = model_input.sum(axis=1) / 1e4
        if kind == "classes":
            return (total > 0.1).astype(int)
        return total.map(str) + " late" if kind == "texts" else total


class ZeroForGaps(torch.nn.Module):
    def forward(self, rows):
        return torch.nan_to_num(rows)


if kind == "labels":
    from transformers import BertConfig, BertForSequenceClassification, BertTokenizer, pipeline

    with open(path + ".txt", "w") as words:
        words.write("\\n".join(("[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", "bos", "ord")))
    sizes = dict(vocab_size=7, hidden_size=8, num_hidden_layers=1, num_attention_heads=1)
    model = BertForSequenceClassification(BertConfig(**sizes, intermediate_size=8))
    words = BertTokenizer(path + ".txt")
    whole = pipeline("text-classification", model=model.eval(), tokenizer=words)
    mlflow.transformers.save_model(whole, path, pip_requirements=["transformers"])
    print(*(each["score"] for text in ("BOS", "ORD") for each in sorted(
        whole(text, top_k=None), key=lambda each: each["label"]) if each["label"][-1] == "1"))
elif kind == "tensor":
    layer = torch.nn.Linear(4, 1, bias=False)
    torch.nn.init.constant_(layer.weight, 1e-4)
    network = torch.nn.Sequential(ZeroForGaps(), layer)
    mlflow.pytorch.save_model(
        network, path, input_example=rows.to_numpy(np.float32), pip_requirements=["torch"]
    )
else:
    mlflow.pyfunc.save_model(
        path, python_model=Sum(), input_example=rows, pip_requirements=["mlflow"]
    )
"""


def saved(folder: Path, kind: str) -> tuple[Path, str]:
    """The sum of all numbers as a model, packed as for an import, and what the script printed."""
    command = [sys.executable, "-W", "ignore", "-c", SAVE, kind, str(folder / "model")]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return pack_mlflow_model(folder / "model", folder), done.stdout


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["tensor", "names"])
def test_a_saved_model_is_served(dataset: Dataset, tmp_path: Path, kind: str) -> None:
    """Whatever it reads: a tensor with all numbers, or columns by their names."""
    package = packaged(tmp_path, dataset, import_pickle(saved(tmp_path, kind)[0], dataset))
    rows = dataset.validate.table.drop_null()
    expected = dataset.frame("validate")[NUMBERS].dropna().sum(axis=1) / 1e4
    scores = package.open_runtime().predict(package.prepare_table(rows))
    assert len(scores) > 100
    np.testing.assert_allclose(scores, expected[: len(scores)], atol=1e-5)


@pytest.mark.thorough
def test_answers_that_are_no_numbers_are_refused(dataset: Dataset, tmp_path: Path) -> None:
    """With the way that works: a class that makes numbers of them."""
    fitted = import_pickle(saved(tmp_path, "texts")[0], dataset)
    with pytest.raises(CodeFailed, match="custom_model"):
        packaged(tmp_path, dataset, fitted)


@pytest.mark.thorough
def test_classes_are_no_probabilities(dataset: Dataset, tmp_path: Path) -> None:
    """MLflow calls a classifier's ``predict``, which answers 0 or 1."""
    fitted = import_pickle(saved(tmp_path, "classes")[0], dataset)
    with pytest.raises(BadInput, match="only returns 0 or 1"):
        packaged(tmp_path, dataset, fitted)


@pytest.mark.thorough
def test_a_pipeline_of_transformers_reads_the_text(dataset: Dataset, tmp_path: Path) -> None:
    """Its answer is the probability of the second label, whichever is the likelier one."""
    file, printed = saved(tmp_path, "labels")
    package = packaged(tmp_path, dataset, import_pickle(file, dataset))
    table = dataset.validate.table.drop_null()
    scores = package.open_runtime().predict(package.prepare_table(table))
    expected = dict(zip(("BOS", "ORD"), map(float, printed.split()), strict=True))
    found = dict(zip(table["leg__dest"].to_pylist(), scores.tolist(), strict=True))
    assert {name: found[name] for name in expected} == pytest.approx(expected, abs=1e-5)
