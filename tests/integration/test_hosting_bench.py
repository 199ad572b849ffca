"""The benchmark of hosted models runs, at its smallest size."""

from __future__ import annotations

import pytest

from tests.servers import llama
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.examples.bench.registry import run_bench

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(900)]


def test_every_side_is_measured(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("HF_HOME", str(llama.model_file("config.json").parents[4]))
    variables = {"TONDO_LLM_LLAMA_SERVER": str(llama.installed() / "env" / "bin" / "llama-server")}
    settings = load_settings(environ={"TONDO_HOME": str(tmp_path / "home"), **variables})
    ratios = run_bench(Platform(settings), "hosting", 20)["ratios"]
    assert len(ratios) == 3
    assert min(ratios.values()) > 0
