"""Each extra works when it is installed from the wheel, at both ends of its version ranges.

Its use is an existing test, run from a copy of the tests that has no source code beside it.
"""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from importlib.metadata import version
from pathlib import Path

import pytest

from tests.support.environments import PROJECT, create_environment, requirements_of, run_outside
from tests.support.paths import ROOT

OWN_TESTS = "unit/app/installation/test_extra_uses.py"
USES = {
    "agents": ("unit/app/api/test_agents.py", "finds_features_and_promotes"),
    "aws": ("integration/test_gateway_clouds.py", "requests_to_bedrock_are_signed"),
    "azure": ("integration/test_gateway_clouds.py", "tokens_to_a_managed_identity"),
    "bench": (OWN_TESTS, "onnx_model"),
    "sklearn": (OWN_TESTS, "sklearn"),
    "lightgbm": (OWN_TESTS, "lightgbm"),
    "cassandra": ("integration/test_features_online_cassandra.py", "nothing_stays_of_what"),
    "delta": ("unit/features/offline/external/test_outside.py", "same_values and delta"),
    "postgres": ("integration/test_features_outside_postgres.py", "same_values"),
    "grpc": ("unit/serving/test_rpc.py", "the_scores_come_back"),
    "kafka": ("integration/test_topics.py", "official_serializers"),
    "llm": ("unit/genai_gateway/test_minilm.py", "embeddings_over_the_gateway"),
    "mlflow": ("unit/app/api/test_tracking_default.py", "experiment_zero"),
    "plots": ("unit/training/test_evaluation.py", "picture_is_a_png"),
    "names": ("unit/genai_gateway/test_entities.py", "names_are_hidden"),
    "redis": ("integration/test_redis_cluster.py", "cache_is_on_all_servers"),
    "traces": ("unit/serving/test_traces.py", "prediction_is_one_trace"),
    "tune": ("unit/training/test_tuning.py", "best_trial_can_be_trained_again"),
    "vectors": ("unit/training/test_item_index.py", "large_index_survives"),
    "torch": ("unit/app/models/runs/test_towers.py", "nearest_items"),
    "text": ("unit/training/test_texts.py", "told_apart_by_their_meaning"),
    "language": ("integration/test_hosting_fine_tuning.py", "those_of_plain_peft"),
}
"""A file and words of a test's name. Extras that share large libraries follow each other."""
FOR_THE_TEST = {
    "aws": "anthropic genai-prices openai",
    "azure": "anthropic botocore genai-prices openai",
    "cassandra": "cloudpickle",
    "delta": "adbc-driver-postgresql psycopg[binary]",
    "kafka": "confluent-kafka[avro]",
    "postgres": "deltalake",
}
"""Additional packages that the test's file imports."""


def test_every_extra_has_a_use():
    assert USES.keys() == PROJECT["optional-dependencies"].keys() - {"all", "dev"}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("unlocked")
    shutil.copytree(ROOT / "tests", folder / "tests")
    shutil.copy(ROOT / "pyproject.toml", folder)
    for model in Path(sys.prefix).glob("model/en_core_web_sm*"):  # the Makefile has fetched it
        (folder / model.name).symlink_to(model)
    return folder


@pytest.mark.newest_versions
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("extra", USES)
@pytest.mark.parametrize("end", ["highest", "lowest-direct"])
def test_an_extra_works(end, extra, wheel, folder):
    tools = f"hypothesis pytest pytest-timeout pytest-xdist {FOR_THE_TEST.get(extra, '')}".split()
    pins = [f"{tool}=={version(tool.partition('[')[0])}" for tool in tools]
    # Named again, so that they count as direct requirements.
    ranges = [*PROJECT["dependencies"], *map(str, requirements_of(extra))]
    wanted = shlex.join(["--upgrade", "--resolution", end, f"{wheel}[{extra}]", *ranges, *pins])
    has_torch = any(each.startswith("torch") for each in ranges)
    python = create_environment(folder / end, wanted, *["EXCLUDED=triton"] * has_torch)
    file, words = USES[extra]
    options = ("-k", words, "-x", "--tb=short", "-o", "filterwarnings=", f"--basetemp={folder}/t")
    servers = os.environ.get("TONDO_SERVERS_DIR", str(ROOT / ".servers"))
    output = run_outside(
        folder, python, "-m", "pytest", f"tests/{file}", *options, TONDO_SERVERS_DIR=servers
    )
    assert "skipped" not in output.splitlines()[-1]
