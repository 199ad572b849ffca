"""Archives a home and records what its release answers: ``record_answers FORMAT FOLDER OUT``.

Run it with the code of the release; see README.md. FOLDER is what ``write_home`` wrote. It is
deleted, so that nothing is read from the place where the home was written. Steps that the release
does not support are listed and left out.
"""

from __future__ import annotations

import inspect
import json
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from tests.released import cafe_project, fleet_project, write_home
from tests.released.answers import common_part, shape_of
from tests.released.write_home import GUESTS, MESSAGES, SPINE, predict

REPLAYED_AT = ("2026-12-26T12:00:00Z", "2026-12-26T12:07:31Z")
"""Steps run at two times; what differs between the runs is not pinned."""
AT = "--at 2026-12-26T12:00:00Z"
CUSTOMER = '"features": "returns", "keys": {"customer": "c1"}, "request": {"amount": 50}'
QUESTION = '{"entities": {"customer": "c1"}, "request": {"amount": 50}}'
ROWS = '[{"customer": "c1", "amount": 50.0, "event_time": "2026-11-05T00:00:00Z"}]'
MONITOR = (
    '{"resources": [{"apiVersion": "tondo/v1", "kind": "Monitor",'
    ' "metadata": {"name": "remote", "project": "shop"}, "spec": {"family": "shop.pipeline"}}]}'
)
INFER = json.dumps(
    {
        "inputs": [
            {"name": name, "shape": [1], "datatype": "FP64", "data": [1.0]}
            for name in (
                *("spending__orders", "spending__orders_30d", "spending__mean_30d"),
                *("spending__return_share", "basket__amount"),
            )
        ]
    }
)
CREATE_SET = json.dumps(
    {"rows": "questions.csv", "features": "returns", "time": "asked_at", "inclusive": True}
    | {"encoding": "utf-8", "splits": {"all": ["2026-01-01T00:00:00Z", "2027-01-01T00:00:00Z"]}}
)
KINDS = (
    "Chain Deployment Entity Experiment FeatureService FeatureView ModelFamily Monitor Project"
    " Quota RequestView Rule Run Schedule Source Adapter LanguageModel"
)
TEA = f"POST /v1/models/tea/predict?explain=1 {GUESTS}"
DRINKS = json.dumps({"rows": [{"request": {"drink": drink}} for drink in cafe_project.SIZES]})
CAFE_SPINE = "--spine ../cafe/questions.csv"
LABEL = "--label has_tea --project ../cafe"
RIDER = '{"entities": {"rider": "r1"}}'
RIDERS = "--spine ../fleet/questions.csv"
NEWLINE = "\n"

# "=" pins the values of an answer, "~" only its keys and their types, "!" the keys of an error,
# and "." only that the step succeeds. Commands get `-o json`, except after ".".
STEPS = f"""
. tondo backup ../backup
{NEWLINE.join(f"= tondo get {kind}" for kind in KINDS.split())}
= tondo describe Deployment/returned
= tondo describe FeatureView/spending
= tondo features list
= tondo features describe spending
= tondo features get returns --key customer=c1 --request amount=50 {AT}
= tondo features get spending:* --key customer=c3 {AT}
= tondo features get spending:* --key customer=c5 {AT}
= tondo features get sowing:* --key gardener=g1 {AT}
= tondo features get garden.spending:* --key gardener=g1 {AT}
= tondo features get visiting:* --key customer=c1 {AT}
= tondo features get workload:* --key agent=a1 {AT}
= tondo features get garden.spending:* --key gardener=g1
= tondo features get visiting:* --key customer=c1
= tondo features get workload:* --key agent=a1
= tondo lake list
= tondo lake history lake.orders
= tondo sets list
= tondo sets show $SET
= tondo models list
= tondo models show shop.returned:1
= tondo models show shop.pipeline
= tondo models show shop.custom
= tondo models history shop.returned
= tondo models lineage shop.returned:2
= tondo models search team=risk
= tondo runs list
= tondo runs show $RUN
= tondo keys list
= tondo audit
= tondo llm keys list
= tondo llm spend
= tondo llm spend --by project,model
= tondo llm routes
= tondo llm audit
= tondo llm prompts list
= tondo llm prompts show thanks
= tondo rollout status returned
= api GET /erasures
= api GET /record?request=logged-1
~ tondo features join {SPINE} --features returns --out joined.csv
= cat joined.csv
~ tondo models predict shop.returned:1 {SPINE} --out scores.csv
= cat scores.csv
~ tondo sets rebuild $SET
~ tondo explain logged-1
{NEWLINE.join(f"= {predict(model, 1)}" for model in ("returned", "pipeline", "custom", "blend"))}
{NEWLINE.join(f"= {predict('trial', customer)}" for customer in range(6))}
= service POST /v1/features/returns {QUESTION}
~ service POST /v1/models/returned/predict?explain=1 {QUESTION}
= service POST /v2/models/returned/infer {INFER}
= service POST /v2/models/returned/versions/1/infer {INFER}
~ service GET /v1/models
~ service GET /healthz
~ service GET /v2
~ service GET /v2/health/live
~ service GET /v2/health/ready
~ service GET /v2/models/returned
~ service GET /v2/models/returned/ready
~ service GET /v2/models/returned/versions/1
~ service GET /v2/models/returned/versions/1/ready
! {predict("missing", 1)}

= service {TEA}
= follower {TEA}
= load ../cafe/tea.tondo {GUESTS}
= load ../cafe/returned.tondo {QUESTION}
= load ../cafe/pricey.zip {DRINKS}
= layers drinking
= adapter cafe.waiter
= uptime 4
= tondo followers list
= store signing_key
= tondo features erasures
= tondo models show cafe.tea
= tondo models show cafe.waiter:1
~ tondo features describe drinking --code
~ tondo features describe bills
~ tondo features join {CAFE_SPINE} --features habits {LABEL} --out habits.parquet
= cat habits.parquet
~ tondo models predict cafe.tea:1 {CAFE_SPINE} --out tea.csv
= cat tea.csv

= tondo features get accounts --key rider=r1 {AT}
= tondo features get accounts --key rider=r7 {AT}
= tondo features get accounts --key rider=r1
= tondo features get accounts --key rider=r7
~ tondo features join {RIDERS} --features accounts --out accounts.csv
= cat accounts.csv
= service POST /v1/models/active/predict?explain=1 {RIDER}
= service POST /v1/models/long/predict {RIDER}
= service POST /v1/models/nearby/predict {RIDER[:-1]}, "k": 3}}
{NEWLINE.join(f"= tondo models show fleet.{name}:1" for name in ("active", "nearby", "sketch"))}
~ tondo models predict fleet.sketch:1 {RIDERS} --out sketch.csv
= cat sketch.csv
~ tondo models predict fleet.nearby {RIDERS} --k 3 --out nearby.parquet
= cat nearby.parquet
~ tondo features describe fares
= tondo llm prompts show cafe/regular
= tondo features ingest fares ../fleet/later-fares.csv --stream
= tondo features get charged:* --key rider=r1

~ tondo status
~ tondo doctor
~ tondo slo
~ tondo top --once
~ tondo logs
~ tondo why Deployment/returned
~ tondo plan . ../extra-monitor.yaml
~ tondo diff . ../extra-monitor.yaml
~ tondo capacity --predictions-per-s 1000
~ tondo features search orders
~ tondo features describe returns
~ tondo features describe orders
~ tondo features describe spending:orders
~ tondo features describe shop.returned
~ tondo features preview history.csv
~ tondo features preview history.csv --source orders
~ tondo features get returns --key customer=c1 --request amount=50 --explain
~ tondo features check returns
~ tondo features stats spending
~ tondo models health
~ tondo models compare shop.returned:1 shop.returned:2
~ tondo models history shop.returned {AT}
~ tondo models prune --dry-run --keep 1 --older-than 1s
~ tondo runs compare shop.returned:1 shop.returned:2
~ tondo runs follow $RUN
~ tondo rollout check returned
~ tondo monitor check drift
~ tondo monitor quality shop.returned
~ tondo alerts list
~ tondo experiment report deeper
~ tondo experiment adapt deeper
~ tondo audit verify
~ tondo llm test-policy standard questions.csv

~ store status
~ store home
~ store doctor
~ store slo
~ store alerts
~ store audit
~ store verify_audit
~ store keys
~ store features
~ store search_features {{"text": "orders"}}
~ store describe {{"ref": "spending"}}
~ store get {{"service": "returns", "keys": {{"customer": "c1"}}, "request": {{"amount": 50}}}}
~ store join {{"rows": "questions.csv", "features": "returns", "time": "asked_at"}}
~ store predict_rows {{"reference": "shop.pipeline", "rows": "questions.csv", "time": "asked_at"}}
~ store preview {{"rows": "history.csv"}}
~ store check {{"service": "returns"}}
~ store stats {{"view": "spending"}}
~ store tables
~ store table_history {{"table": "lake.orders"}}
~ store sets
~ store training_set {{"id": "$SET"}}
~ store models
~ store model {{"reference": "shop.returned:1"}}
~ store search_models
~ store model_health
~ store aliases {{"family": "shop.returned"}}
~ store lineage {{"reference": "shop.returned:1"}}
~ store compare_models {{"reference": "shop.returned:1", "other": "shop.returned:2"}}
~ store runs
~ store run {{"name": "$RUN"}}
~ store resources {{"kind": "Deployment"}}
~ store resource {{"kind": "Deployment", "name": "returned"}}
~ store rollout {{"deployment": "returned"}}
~ store experiment {{"name": "deeper"}}
~ store explain {{"request_id": "logged-1"}}
~ store example {{"model": "returned"}}
~ store next
~ store next_command
~ store overview
~ store followers
~ store llm_models
~ store llm_keys
~ store llm_spend
~ store llm_costs
~ store prompts
~ store prompt {{"reference": "thanks"}}

~ api GET /alerts
~ api GET /audit
~ api GET /audit/verification
~ api GET /changes
~ api GET /changes?since=start
~ api GET /definitions
~ api GET /description?of=returns
~ api GET /experiments/deeper/report
~ api GET /explanation?request=logged-1
~ api GET /families/shop.returned/aliases
~ api GET /families/shop.returned/predictions
~ api GET /features
~ api GET /findings
~ api GET /followers
~ api GET /health
~ api GET /home
~ api GET /keys
~ api GET /lineage?of=feature/basket:amount
~ api GET /llm/costs
~ api GET /llm/keys
~ api GET /llm/models
~ api GET /llm/prompts
~ api GET /llm/prompts/thanks
~ api GET /llm/spend
~ api GET /logs?request=logged-1
~ api GET /me
~ api GET /metrics
~ api GET /models
~ api GET /models/shop.returned:1
~ api GET /models/shop.returned:1/comparison/shop.returned:2
~ api GET /models/shop.returned:1/lineage
~ api GET /models/shop.returned:1/report
~ api GET /monitors/drift/results
~ api GET /next
~ api GET /resources/Deployment
~ api GET /resources/Deployment/returned
~ api GET /rollouts/returned
~ api GET /runs
~ api GET /runs/$RUN
~ api GET /served/returned/example
~ api GET /services/returns/offline
~ api GET /sets
~ api GET /sets/$SET
~ api GET /signing-key
~ api GET /slo
~ api GET /status
~ api GET /streams
~ api GET /streams/orders
~ api GET /tables
~ api GET /tables/lake.orders/history
~ api GET /versions
~ api GET /views/spending
~ api GET /views/visiting
~ api POST /values {{{CUSTOMER}}}
~ api POST /rows {{"rows": {ROWS}}}
~ api POST /files?name=questions.csv @questions.csv
~ api GET /files/$FILE/rows
~ api POST /joins {{"rows": "$FILE", "features": "returns", "time": "asked_at"}}
~ api POST /tickets
~ api POST /mcp {{"jsonrpc": "2.0", "id": 1, "method": "ping"}}
! api GET /resources/Deployment/missing

= gateway POST /v1/chat/completions {{{MESSAGES}}}
~ gateway POST /v1/messages {{{MESSAGES}, "max_tokens": 20}}
~ gateway POST /v1/messages/count_tokens {{{MESSAGES}}}
~ gateway POST /v1/responses {{"model": "echo", "input": "Hello"}}
~ gateway POST /v1/completions {{"model": "echo", "prompt": "Hello"}}
~ gateway GET /v1/models
~ gateway GET /v1/models/echo
~ gateway GET /health
~ gateway GET /healthz
! gateway POST /v1/chat/completions {{{MESSAGES.replace("echo", "missing")}}}
= tondo llm spend --days 1 --by key
= tondo llm audit
. tondo llm prompts add thanks prompts/thanks-again.yaml
= tondo llm prompts show thanks@2

= tondo features derive bills
= tondo features ingest cups ../cafe/g3.csv
= tondo features derive bills
= tondo features materialize drinking
= tondo features materialize paying
= layers drinking
. sync
= api GET /record?request=kiosk-0
= service {TEA}
= follower {TEA}
~ tondo followers list
~ tondo train cafe.tea --local
~ tondo models import cafe.tea ../cafe/tea.zip
~ tondo replay returned --since 1d --version 2
~ tondo backtest cafe.pricey --every 10d --from 2026-12-10 --label-delay 1h --local

= tondo features ingest orders streamed.csv --stream
= tondo features ingest orders streamed.csv --stream --again
= tondo features ingest orders later.csv --stream
= tondo features get spending:* --key customer=c1
= topic visits 10
= tondo features get visiting:* --key customer=c1
= tondo features ingest tickets later-tickets.csv --stream
= tondo features get workload:* --key agent=a1
= tondo features ingest orders more-history.csv
~ tondo features materialize spending
= tondo features get spending:* --key customer=c4
~ tondo sets create {SPINE} --features spending:*
~ store create_set {CREATE_SET}
~ tondo train shop.returned --local --set max_depth=2
~ tondo models label shop.returned:3 team=growth
~ tondo models export shop.returned:1 --out exported.zip
~ tondo models rebuild shop.returned:2
~ tondo models compress shop.returned:2
~ tondo tune shop.returned --local --search random --trials 2 --set max_depth=1..3
~ tondo models import shop.returned exported.zip
~ tondo models import shop.returned ../cafe/returned.zip
~ tondo models promote shop.returned:3 --alias challenger --force --reason test
~ tondo apply ../extra-monitor.yaml --yes
. tondo delete Monitor/extra --yes
~ tondo undo Monitor/extra --yes
~ api POST /plan {MONITOR}
~ api POST /diff {MONITOR}
~ api POST /apply {MONITOR}
~ api DELETE /resources/Monitor/remote
~ api POST /resources/Monitor/remote/undo {{}}
~ api PATCH /models/shop.returned:3/labels {{"labels": {{"stage": "test"}}}}
~ api PUT /families/shop.returned/aliases/candidate {{"version": 3, "force": true, "reason": "a"}}
~ api POST /models/prune {{"dryRun": true, "keep": 1}}
~ api POST /rollouts/returned {{"order": "pause", "reason": "test"}}
~ api POST /silences {{"resource": "Deployment/returned", "for": "1h"}}
~ api POST /keys {{"name": "temporary"}}
~ api DELETE /keys/temporary
~ api POST /llm/keys {{"name": "temporary"}}
~ api DELETE /llm/keys/temporary
~ api POST /llm/prompts/hello {{{MESSAGES}}}
~ api POST /llm/prompts/thanks@2/label {{"label": "staging"}}
~ store promote {{"reference": "shop.returned:3", "alias": "next", "force": true, "reason": "a"}}
~ store create_key {{"name": "script"}}
~ store silence {{"resource": "Deployment/pipeline", "length": "1h"}}
~ tondo experiment decide deeper --arm deeper --reason better
. reconcile
~ tondo features erase customer --key customer=c4 --yes
~ api DELETE /followers/kiosk
~ tondo lake maintain
. tondo audit verify
~ tondo restore ../backup
"""


def planned_steps(folder: Path) -> list[tuple[str, str]]:
    """Each step with its mark, and with the ids that this home has."""
    home = folder / "shop" / ".tondo"
    run = min(path.name for path in (home / "runs").glob("shop.returned-*"))
    (training_set,) = (
        path.parent.name
        for path in (home / "training-sets").glob("*/record.json")
        if "asked_at" in path.read_text()
    )
    lines = STEPS.replace("$RUN", run).replace("$SET", training_set).splitlines()
    return [
        (line[0], line[2:] + (" -o json" if line.startswith(("= tondo", "~ tondo")) else ""))
        for line in lines
        if line
    ]


def write_archive(folder: Path, archive: Path) -> None:
    """Packs the projects, without bytecode and the names of their owner."""

    def neutral(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
        if "__pycache__" in member.name:
            return None
        return member.replace(uid=0, gid=0, uname="", gname="", deep=False)

    with tarfile.open(archive, "w:xz") as tar:
        for path in sorted(folder.iterdir()):
            if path.name != "keys.json":
                tar.add(path, path.name, filter=neutral)


def replay(archive: Path, recording: dict[str, Any]) -> list[dict[str, Any]]:
    """The outcomes of the steps in a fresh copy of a home."""
    with TemporaryDirectory() as temporary, tarfile.open(archive) as tar:
        folder = Path(temporary)
        tar.extractall(folder, filter="data")
        (folder / "steps.json").write_text(json.dumps(recording))
        paths = [folder / name for name in ("shop", "steps.json", "answers.json")]
        subprocess.run([sys.executable, "-m", "tests.released.replay", *paths], check=True)
        return list(json.loads(paths[-1].read_text()))


def expectation(mark: str, step: str, first: Any, second: Any) -> dict[str, Any] | None:
    """Returns the stable part of two runs of a step, or None if the release lacks the step."""
    has_answer = step.startswith("tondo") and isinstance(first["answer"], dict | list)
    if first["status"] not in (0, 200, 201, 202, 204) and mark != "!" and not has_answer:
        print(f"left out: {step}: {first['log'].strip()[-200:] or first['answer']}")
        return None
    answers = [first["answer"], second["answer"]]
    if mark != "=":
        answers = [shape_of([None if mark == "." else answer]) for answer in answers]
    user_texts = "".join(map(inspect.getsource, (write_home, cafe_project, fleet_project)))
    # The exit code of doctor depends on the machine.
    status = "<number>" if step.startswith("tondo doctor") else first["status"]
    return {
        "step": step,
        "status": status,
        "answer": common_part(answers[0], answers[1], user_texts),
    }


def main(version: int, folder: Path, out: Path) -> None:
    """Writes ``home-vN.tar.xz`` and ``home-vN.json``."""
    archive = out / f"home-v{version}.tar.xz"
    keys, steps = json.loads((folder / "keys.json").read_text()), planned_steps(folder)
    write_archive(folder, archive)
    shutil.rmtree(folder)
    plan = {"keys": keys, "steps": [{"step": step} for _, step in steps]}
    first, second = (replay(archive, {"now": now, **plan}) for now in REPLAYED_AT)
    pinned = (
        expectation(mark, step, *outcomes)
        for (mark, step), *outcomes in zip(steps, first, second, strict=True)
    )
    lines = ",\n".join(json.dumps(each) for each in pinned if each)
    head = f'"now": "{REPLAYED_AT[0]}",\n"keys": {json.dumps(keys)}'
    (out / f"home-v{version}.json").write_text(f'{{\n{head},\n"steps": [\n{lines}\n]\n}}\n')


if __name__ == "__main__":
    main(int(sys.argv[1]), Path(sys.argv[2]).resolve(), Path(sys.argv[3]).resolve())
