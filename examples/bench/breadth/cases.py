"""How each operation of the registry is called, or why it is not timed."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial

import pyarrow.parquet as pq
import yaml

from tondo.app.client.store import Store
from tondo.examples.bench.breadth import baselines
from tondo.examples.bench.breadth.company import Company
from tondo.features import Entity


@dataclass(frozen=True, slots=True)
class Case:
    """A call in Python, and the same as a command, in which ``{c}`` is the company.

    ``prepare`` runs before each call, and is not timed. ``is_local`` excludes ``connect()``.
    """

    call: Callable[[Store, Company], object] | None
    command: str = ""
    prepare: Callable[[Company], object] | None = None
    baseline: Callable[[Company], object] | None = None
    reads_rows: bool = False
    reads_all_definitions: bool = False
    is_local: bool = False


def _edit(company: Company) -> None:
    company.write_team(0, company.number)


def _apply_edit(company: Company) -> None:
    _edit(company)
    company.store.apply(company.project)


def _new_events(company: Company) -> None:
    company.write_events(company.size.rows // 10)


def _load_events(company: Company) -> None:
    company.store.ingest("s0", company.write_events(company.size.rows // 10))


def _write_spine(company: Company) -> None:
    """Writes other rows each time, since an existing set would be reused."""
    pq.write_table(
        pq.read_table(company.spine).slice(company.number % 100), company.path(".parquet")
    )


def _add_entity(company: Company) -> None:
    company.store.apply(Entity(f"e{company.number}", key="id"))


def _write_prompt(company: Company) -> None:
    company.path(".yaml").write_text(yaml.safe_dump(prompt(company)))


def prompt(company: Company) -> dict[str, object]:
    """Returns a prompt that differs for each call."""
    return {
        "model": "any",
        "messages": [{"role": "user", "content": f"Answer in {company.number} words."}],
    }


_of_all = partial(Case, reads_all_definitions=True)
_of_rows = partial(Case, reads_rows=True)
_VERSION, _OTHER, _FAMILY = "bench.spend:1", "bench.spend:2", "bench.spend"
_OUT, _SPINE = "--out ../{c.number}.parquet", "--spine {c.spine}"

CASES: Mapping[str, Case] = {
    # Definitions and resources
    "plan": _of_all(lambda s, c: s.plan(c.project), "plan .", _edit, baselines.import_files),
    "apply": _of_all(
        lambda s, c: s.apply(c.project), "apply . --yes", _edit, baselines.import_files
    ),
    # It has nothing to show, since the command would then exit with 1.
    "diff": _of_all(lambda s, c: s.diff(c.project), "diff .", _apply_edit, baselines.import_files),
    "undo": Case(
        lambda s, c: s.undo("FeatureView", "v0_9"), "undo FeatureView/v0_9 --yes", _apply_edit
    ),
    "delete": Case(
        lambda s, c: s.delete("Entity", f"e{c.number}"),
        "delete Entity/e{c.number} --yes",
        _add_entity,
    ),
    "list_resources": _of_all(lambda s, c: s.resources("FeatureView"), "get FeatureView"),
    "show a resource": Case(
        lambda s, c: s.resource("FeatureView", "v0_0"), "describe FeatureView/v0_0"
    ),
    "search_features": Case(lambda s, c: s.search_features(limit=50), "features list"),
    "describe": Case(lambda s, c: s.describe("v0_0"), "features describe v0_0"),
    # Data
    "preview": _of_rows(
        lambda s, c: s.preview(c.events, "s0"),
        "features preview {c.events}",
        None,
        baselines.summarize,
    ),
    "join": _of_rows(
        lambda s, c: s.write_join(c.spine, "service0", c.path(".parquet")),
        f"features join {_SPINE} --features service0 {_OUT}",
        None,
        baselines.join,
    ),
    "create_set": _of_rows(
        lambda s, c: s.create_training_set(c.path(".parquet"), "service0"),
        "sets create --spine ../{c.number}.parquet --features service0",
        _write_spine,
        baselines.join,
    ),
    "list_sets": Case(lambda s, c: s.sets(), "sets list"),
    "show_set": Case(lambda s, c: s.training_set(c.set), "sets show {c.set}"),
    "rebuild_set": _of_rows(lambda s, c: s.rebuild_set(c.set), "sets rebuild {c.set}"),
    "read_values": Case(
        lambda s, c: s.get("service0", {"id": "c1"}), "features get service0 --key id=c1"
    ),
    "read_row_values": _of_rows(lambda s, c: s.get("service0", c.keys)),
    "offline_views": Case(lambda s, c: s.offline_views("service0")),
    "compute_statistics": _of_rows(lambda s, c: s.stats("v0_0"), "features stats v0_0"),
    "list_tables": _of_all(lambda s, c: s.tables(), "lake list"),
    "table_history": Case(lambda s, c: s.table_history("lake.s0"), "lake history lake.s0"),
    # Models
    "versions": _of_all(lambda s, c: s.models(), "models list"),
    "search": Case(lambda s, c: s.search_models("auc>0.9", limit=50), "models search auc>0.9"),
    "show a model": Case(lambda s, c: s.model(_VERSION), f"models show {_VERSION}"),
    "lineage": Case(lambda s, c: s.lineage(_VERSION), f"models lineage {_VERSION}"),
    "report": Case(
        lambda s, c: s.write_report(_VERSION, c.path(".html")),
        f"models report {_VERSION} --out ../{{c.number}}.html",
    ),
    "evaluation": Case(lambda s, c: s.importances(_VERSION)),
    "write_test_rows": _of_rows(lambda s, c: s.test_predictions(_VERSION)),
    "compare": Case(
        lambda s, c: s.compare_models(_VERSION, _OTHER), f"models compare {_VERSION} {_OTHER}"
    ),
    "difference": _of_rows(lambda s, c: s.measure_difference(_VERSION, _OTHER)),
    "compare_runs": Case(
        lambda s, c: s.compare_runs(_VERSION, _OTHER), f"runs compare {_VERSION} {_OTHER}"
    ),
    "label": Case(
        lambda s, c: s.label(_VERSION, n=str(c.number)), f"models label {_VERSION} n={{c.number}}"
    ),
    "promote": Case(
        lambda s, c: s.promote(_OTHER, f"a{c.number}"),
        f"models promote {_OTHER} --alias a{{c.number}}",
    ),
    "aliases": Case(lambda s, c: s.aliases(_FAMILY), f"models history {_FAMILY}"),
    "health": Case(lambda s, c: s.model_health(_FAMILY), f"models health {_FAMILY}"),
    "prune_models": _of_all(lambda s, c: s.prune_models(), "models prune --dry-run"),
    "export": Case(
        lambda s, c: s.export_model(_VERSION, c.path(".tondo")),
        f"models export {_VERSION} --out ../{{c.number}}.tondo",
    ),
    "export_with_features": _of_rows(
        lambda s, c: s.export_model(_VERSION, c.path(".tondo"), features="all"),
        f"models export {_VERSION} --features all --out ../{{c.number}}.tondo",
    ),
    "predict_rows": _of_rows(
        lambda s, c: s.write_predictions(_VERSION, c.spine, c.path(".parquet"), time="event_time"),
        f"models predict {_VERSION} {_SPINE} --time event_time {_OUT}",
        None,
        baselines.join,
    ),
    "predict_into_table": _of_rows(
        lambda s, c: s.write_predictions(
            _VERSION, c.spine, f"lake.scores{c.number}", time="event_time"
        ),
        f"models predict {_VERSION} {_SPINE} --time event_time --out lake.scores{{c.number}}",
        None,
        baselines.join,
    ),
    "rebuild": _of_rows(lambda s, c: s.rebuild(_VERSION), f"models rebuild {_VERSION}"),
    "list_runs": Case(lambda s, c: s.runs(), "runs list"),
    "show_run": Case(lambda s, c: s.run(c.run), "runs show {c.run}"),
    # Operating
    "status": Case(lambda s, c: s.status(), "status"),
    "doctor": _of_all(lambda s, c: s.doctor(), "doctor"),
    "home": Case(lambda s, c: s.overview()),
    "next_step": Case(lambda s, c: s.next_command()),
    "slo": Case(lambda s, c: s.slo(), "slo"),
    "alerts": Case(lambda s, c: s.alerts(), "alerts list"),
    "silence": Case(
        lambda s, c: s.silence("FeatureView/v0_0", "1h"), "alerts silence FeatureView/v0_0 --for 1h"
    ),
    "read_logs": Case(lambda s, c: s.logs(), "logs"),
    "followers": Case(lambda s, c: s.followers(), "followers list"),
    "signing_key": Case(lambda s, c: s.signing_key(), "followers signing-key"),
    "create_key": Case(
        lambda s, c: s.create_key(f"k{c.number}", role="viewer", projects=["bench"]),
        "keys create k{c.number} --role viewer --project bench",
    ),
    "list_keys": Case(lambda s, c: s.keys(), "keys list"),
    "revoke_key": Case(
        lambda s, c: s.revoke_key(f"k{c.number}"),
        "keys revoke k{c.number}",
        lambda c: c.store.create_key(f"k{c.number}", role="operator"),
    ),
    "audit": Case(lambda s, c: s.audit("FeatureView/v0_0"), "audit --of FeatureView/v0_0"),
    "audit_reads": Case(
        lambda s, c: s.audit_reads("FeatureView/v0_0"), "audit --reads --of FeatureView/v0_0"
    ),
    "verify_audit": _of_all(lambda s, c: s.verify_audit(), "audit verify"),
    "add_prompt": Case(
        lambda s, c: s.add_prompt("note", prompt(c)),
        "llm prompts add note ../{c.number}.yaml",
        _write_prompt,
    ),
    "list_prompts": Case(lambda s, c: s.prompts(), "llm prompts list"),
    "show_prompt": Case(lambda s, c: s.prompt("note@1"), "llm prompts show note@1"),
    "repair": Case(lambda s, c: s.repair(), "features repair"),
    # These come last, because they add to the data.
    "train": _of_rows(
        lambda s, c: s.train(
            "bench.spend", project=c.project, local=True, rounds=50, seed=c.number
        ),
        "train bench.spend --local --set seed={c.number}",
        is_local=True,
    ),
    "ingest": _of_rows(
        lambda s, c: s.ingest("s0", c.path(".parquet")),
        "features ingest s0 ../{c.number}.parquet",
        _new_events,
        baselines.rewrite_file,
    ),
    "materialize": _of_rows(
        lambda s, c: s.materialize("v0_0", full=True),
        "features materialize v0_0 --full",
        None,
        baselines.aggregate,
    ),
    "maintain": _of_rows(lambda s, c: s.maintain("lake.s0"), "lake maintain lake.s0", _load_events),
    "materialize new rows": _of_rows(
        lambda s, c: s.materialize("v0_0"), "features materialize v0_0", _load_events
    ),
    "request_erasure": _of_rows(
        None, "features erase customer --key id={c.other_id} --across-projects --yes"
    ),
    "apply after an erasure": _of_all(
        lambda s, c: s.apply(c.project), "apply . --yes", _edit, baselines.import_files
    ),
}
"""Each name starts with that of an operation."""

NOT_TIMED: Mapping[str, str] = {
    "parts of operations that are timed": "definitions feature_inputs send_rows read_rows "
    "show_work erasable_entity plan_erasure erasure_states erasure_progress model_inputs",
    "need another server": "take_snapshot replay_topic resume_topic publish test_alerts "
    "remove_follower undo_adapter",
    "need a rollout or an experiment under way": "order_rollout check_rollout experiment_report "
    "decide_experiment adapt_experiment",
    "need what this installation lacks": "derive resume_erasures readmit forget_lost_keys cancel "
    "cancel_work compress import_model backtest_predictions backfill",
}
"""The names of all other operations, by the reason."""
