"""The operations that need a running platform, and how the company gets one."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

import httpx

from tondo.app.access.kept_connections import shared_client
from tondo.app.data.features import flush_to_lake
from tondo.examples.bench.breadth.cases import CASES, Case, prompt
from tondo.examples.bench.breadth.company import Company
from tondo.examples.bench.deployed import require_cluster
from tondo.examples.bench.sandbox import Sandbox
from tondo.features.system.ray_internals.connection import disconnect

_RESOURCES = """
apiVersion: tondo/v1
kind: Deployment
metadata: {name: spend}
spec: {family: bench.spend, version: "@champion", model: spend}
---
apiVersion: tondo/v1
kind: Monitor
metadata: {name: spend.drift}
spec: {family: bench.spend, window: 14d}
"""
_KEYS = {"id": "c0"}


@contextmanager
def run_platform(company: Company, sandbox: Sandbox) -> Iterator[str]:
    """Deploys the model and has it predict a row for each key. Yields the platform's URL."""
    (company.project / "serving.yaml").write_text(_RESOURCES)
    try:
        sandbox.run("tondo", "llm", "init")
        sandbox.run("tondo", "deploy", subfolder=company.project.name)
        company.request_id = company.store.predict("spend", company.keys)["request_id"]
        platform = sandbox.platform()
        flush_to_lake(platform, platform.library())
        company.url = require_cluster(platform).http
        company.key = platform.home.operator_key.read_text().strip()
        yield company.url
    finally:
        disconnect()  # Ray ends a process whose cluster is gone
        sandbox.run("tondo", "down")


def _post(company: Company, body: object) -> httpx.Response:
    url, headers = (
        f"{company.url}/v1/models/spend/predict",
        {"Authorization": f"Bearer {company.key}"},
    )
    return (
        shared_client(uses_proxies=False).post(url, json=body, headers=headers).raise_for_status()
    )


def _post_rows(company: Company) -> None:
    for rows in company.keys.to_batches(1_000):
        _post(company, {"rows": [{"entities": row} for row in rows.to_pylist()]}).json()


def _add_prompt(company: Company) -> None:
    company.store.add_prompt(f"p{company.number}", prompt(company))


def _promote_prompts(company: Company) -> None:
    for version in (1, 2):
        content = {**prompt(company), "model": f"any{version}"}
        company.store.add_prompt(f"p{company.number}", content)
        company.store.promote_prompt(f"p{company.number}@{version}", force=True, reason="benchmark")


_of_rows = partial(Case, reads_rows=True)

RUNNING_CASES: Mapping[str, Case] = {
    "predict": Case(
        lambda s, c: s.predict("spend", _KEYS),
        "predict spend --example",
        None,
        lambda c: _post(c, {"entities": _KEYS}).json(),
    ),
    "predict a frame": _of_rows(lambda s, c: s.predict("spend", c.keys), "", None, _post_rows),
    "example": Case(lambda s, c: s.example("spend")),
    "explain_prediction": Case(lambda s, c: s.explain(c.request_id), "explain {c.request_id}"),
    "rollout": Case(lambda s, c: s.rollout("spend"), "rollout status spend"),
    "status of the running platform": Case(lambda s, c: s.status(), "status"),
    "check": _of_rows(lambda s, c: s.check("service0"), "features check service0"),
    "replay": _of_rows(lambda s, c: s.replay_deployment("spend"), "replay spend"),
    "check_monitor": _of_rows(lambda s, c: s.check_monitor("spend.drift")),
    "quality": _of_rows(lambda s, c: s.quality("bench.spend"), "monitor quality bench.spend"),
    "apply on the running platform": replace(CASES["apply"], command=""),
    "list_models": Case(lambda s, c: s.llm_models(), "llm routes"),
    "spend": Case(lambda s, c: s.llm_spend(), "llm spend"),
    "costs": Case(lambda s, c: s.llm_costs()),
    "create_llm_key": Case(
        lambda s, c: s.create_llm_key(f"k{c.number}"), "llm keys create k{c.number}"
    ),
    "list_llm_keys": Case(lambda s, c: s.llm_keys(), "llm keys list"),
    "revoke_llm_key": Case(
        lambda s, c: s.revoke_llm_key(f"k{c.number}"),
        "llm keys revoke k{c.number}",
        lambda c: c.store.create_llm_key(f"k{c.number}"),
    ),
    "promote_prompt": Case(
        lambda s, c: s.promote_prompt(f"p{c.number}@1"),
        "llm prompts promote p{c.number}@1",
        _add_prompt,
    ),
    "undo_prompt": Case(
        lambda s, c: s.undo_prompt(f"p{c.number}"), "llm prompts undo p{c.number}", _promote_prompts
    ),
}
