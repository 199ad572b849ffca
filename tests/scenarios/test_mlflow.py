"""Scripts that use MLflow's client, unchanged, with the platform as their server."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.installation import Installation, wait_until
from tests.support.app.shop import TODAY, replace_in
from tondo.app.projects.starter.service.templates import create_project

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(900)]
READ = """
import mlflow
import pandas as pd

orders = pd.read_csv("data/orders.csv").dropna()
rows, label = orders[["amount", "items"]].astype(float), orders.returned.astype(str) == "True"
one = pd.DataFrame({"amount": [46.32], "items": [1.0]})
"""
SCRIPTS = {
    "sklearn": """
from sklearn.linear_model import LogisticRegression

mlflow.autolog(log_models=False)
with mlflow.start_run():
    model = LogisticRegression().fit(rows, label)
    mlflow.sklearn.log_model(model, name="own", registered_model_name="returns-sklearn")
print(model.predict_proba(one)[0, 1])
""",
    "xgboost": """
import xgboost

mlflow.xgboost.autolog(registered_model_name="returns-xgboost")
data = xgboost.DMatrix(rows, label)
model = xgboost.train({"objective": "binary:logistic", "max_depth": 3}, data, 20)
print(model.predict(xgboost.DMatrix(one))[0])
""",
    "lightgbm": """
import lightgbm

mlflow.set_experiment("returns")
mlflow.lightgbm.autolog(registered_model_name="returns-lightgbm")
settings = {"objective": "binary", "verbose": -1}
model = lightgbm.train(settings, lightgbm.Dataset(rows, label), 20)
print(model.predict(one)[0])
""",
    "pytorch": """
import torch

torch.manual_seed(0)
with mlflow.start_run():
    model = torch.nn.Sequential(torch.nn.Linear(2, 1), torch.nn.Sigmoid())
    mlflow.log_metric("loss", 0.7, step=1)
    more = {"input_example": rows[:2].to_numpy("float32"), "pip_requirements": ["torch"]}
    mlflow.pytorch.log_model(model, name="own", registered_model_name="returns-pytorch", **more)
print(model(torch.tensor(one.to_numpy("float32"))).item())
""",
    "transformers": """
from pathlib import Path

from transformers import BertConfig, BertForSequenceClassification, BertTokenizer, pipeline
from transformers import set_seed

set_seed(0)
Path("vocabulary.txt").write_text("[PAD]\\n[UNK]\\n[CLS]\\n[SEP]\\n[MASK]\\nlate\\n")
sizes = {"vocab_size": 6, "hidden_size": 8, "num_hidden_layers": 1, "num_attention_heads": 1}
model = BertForSequenceClassification(BertConfig(**sizes, intermediate_size=8))
words = BertTokenizer("vocabulary.txt")
whole = pipeline("text-classification", model=model, tokenizer=words)
with mlflow.start_run():
    more = {"registered_model_name": "returns-texts", "pip_requirements": ["transformers"]}
    mlflow.transformers.log_model(whole, name="own", **more)
assert mlflow.transformers.load_model("models:/returns-texts/1")("late")[0]["label"]
""",
}
SERVED = ("sklearn", "xgboost", "lightgbm")
COLUMNS = """
    columns={"amount": ref("basket:amount"), "items": ref("basket:items")},
    framework="""


@pytest.fixture(scope="module")
def teams() -> dict[Path, Installation]:
    """The team on each platform, by its home; deploying its project once is enough."""
    return {}


@pytest.fixture
def team(
    request: pytest.FixtureRequest, platform: Installation, teams: dict[Path, Installation]
) -> Installation:
    """A project with a model, whose members use MLflow's client with a key of their own."""
    if platform.home not in teams:
        teams[platform.home] = deployed_team(platform)
        request.node.parent.addfinalizer(partial(stop_mlflow, platform))
    return teams[platform.home]


def stop_mlflow(platform: Installation) -> None:
    """Stops the tracking server, unless its platform was replaced."""
    if platform.processes():
        platform.tondo("mlflow", "stop")


def deployed_team(platform: Installation) -> Installation:
    """Starts the tracking server, and deploys a new project."""
    folder = platform.folder.parent / "tracked"
    create_project(folder, "classification", TODAY)
    platform.tondo("mlflow", "start")
    key = platform.api.create_key("tracked", role="owner", projects=["tracked"])
    variables = {
        "MLFLOW_TRACKING_TOKEN": key,
        "MLFLOW_TRACKING_URI": f"{platform.http}/mlflow",
        "MLFLOW_ENABLE_ARTIFACTS_PROGRESS_BAR": "false",
    }
    team = Installation({**platform.environment, **variables}, folder, platform.python)
    file = folder / "models" / "returns" / "model.py"
    replace_in(file, "\n    framework=", COLUMNS)
    replace_in(file, "min_primary=0.6", "min_primary=0.1")
    replace_in(file, "\nSTART", "\nfrom tondo.features import ref\n\nSTART")
    team.tondo("deploy")
    return team


@pytest.mark.parametrize("flavour", SCRIPTS)
def test_a_script_runs_unchanged(team: Installation, flavour: str) -> None:
    """Its run is among those of the platform, and its model can be served."""
    done = team.run(team.python, "-W", "ignore", "-c", READ + SCRIPTS[flavour])
    assert done.returncode == 0, done.stderr
    run = team.api.runs("returns" if "set_experiment" in SCRIPTS[flavour] else "Default")[0]
    assert (run["phase"], run["by"]) == ("Succeeded", "key:tracked")
    if flavour in SERVED:
        named = f"models:/returns-{flavour}/1"
        version = team.data("models", "import", "tracked.returns", named)["version"]
        team.api.promote(f"tracked.returns:{version}", reason="a test", force=True)
        question = {"entities": {"customer_id": "c1"}, "request": {"amount": 46.32, "items": 1}}

        def answer() -> Any:
            return team.api.predict_raw("returns", question)

        wait_until(lambda: answer()["model"]["version"] == version, 60, "it is served")
        expected = float(done.stdout.split()[-1])
        assert answer()["predictions"] == pytest.approx([expected], abs=1e-5)
