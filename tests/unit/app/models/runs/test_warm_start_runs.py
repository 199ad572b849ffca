"""Runs with ``start_from``, through the client."""

from __future__ import annotations

from dataclasses import replace

import pandas as pd
import pytest
from sklearn.metrics import roc_auc_score

from tests.support.app.promotion_lab import FAMILY, Lab, orders
from tondo.app.errors import BadInput, NotFound, TondoError
from tondo.app.models.registry.service.pruning import plan_pruning
from tondo.app.models.runs.service.parents import pin_parent
from tondo.app.models.runs.service.request import RunRequest
from tondo.app.models.runs.service.run_rights import check_parent_rights
from tondo.app.projects.apply import load_model
from tondo.serving.errors import Forbidden

pytestmark = pytest.mark.thorough
CHAMPION = 'start_from="@champion"'


def trees(run, **options):
    return run.fitted_model(**options).get_dump()


def times(run):
    return {*run.predictions()["ts"]}


def test_each_run_continues_the_champion_and_can_be_rebuilt(tmp_path):
    lab = Lab(tmp_path, options=CHAMPION)
    first, second, third = (lab.train(promote=True) for _ in range(3))
    assert "from scratch, because @champion has no version yet" in first["notes"][0]
    assert "start_from" not in first["parameters"]
    assert (third["parameters"]["start_from"], [*third["parents"]]) == ("p.m:2", [2])
    assert (trees(third)[:4], trees(second)[:2]) == (trees(second), trees(first))
    assert first["value"] < second["value"] < third["value"] == pytest.approx(lab.auc(3))
    again = lab.train(start_from="p.m:1")
    assert (again["digest"], [*again["parents"]]) == (second["digest"], [1, 3])
    assert lab.train(start_from=None)["digest"] == first["digest"]
    for run in (first, second):
        assert lab.store.rebuild(f"{FAMILY}:{run['version']}")["digest"] == run["digest"]
    with pytest.raises(NotFound, match="has no version 9"):
        lab.train(start_from=9)
    with pytest.raises(NotFound, match=r"'p\.other' not found"):
        lab.train(start_from="p.other@champion")


def test_a_new_champion_alone_is_nothing_new_and_a_resumed_run_keeps_its_parent(tmp_path):
    lab = Lab(tmp_path, options=CHAMPION)
    runs = [lab.train(promote=True) for _ in range(2)]
    request = {"ifNew": True, "inJob": True}
    repeated = lab.store._train_and_wait(FAMILY, request, lab.project, True)
    assert repeated["nothingToDo"]
    file = lab.project / "models/m/model.py"
    folders = (lab.platform.home.training / run["run"] for run in runs)
    first, second = (pin_parent(lab.platform, load_model(file), file, each) for each in folders)
    assert (first, second.version, lab.champion) == (None, 1, 2)


def test_the_period_that_an_ancestor_learned_is_not_tested(tmp_path):
    lab, cutoff = Lab(tmp_path, options='baselines=("svc",)'), "2026-02-25T00:00:00Z"
    lab.train(validate_until=cutoff)
    lab.train(start_from=1)
    run = lab.train(start_from=2, promote=True)
    assert times(run) == {*lab.rows.ts[lab.rows.ts >= cutoff]}
    rows = run.predictions()
    assert run["value"] == pytest.approx(roc_auc_score(rows["label"], rows["prediction"]))
    assert "test rows are left out" in run["notes"][1]
    scratch = lab.train()
    assert f"the {len(rows)} of" in scratch["why"]
    assert run["baselines"]["svc"] < run["value"]
    assert lab.store.rebuild(f"{FAMILY}:3")["digest"] == run["digest"]
    difference = lab.store.measure_difference("p.m:2", "p.m:3")
    assert difference["rows"] == len(rows)


def test_rows_that_an_ancestor_learned_are_not_tested_after_another_random_split(tmp_path):
    lab = Lab(tmp_path, split='RandomSplit("a", test=0.5)')
    first = lab.train()
    assert times(lab.train(start_from=1)) == times(first)
    lab.apply(split='RandomSplit("a", test=0.5, seed=1)')
    scratch = lab.train()
    lab.train(start_from=2)
    run = lab.train(start_from=4, promote=True)
    assert times(run) == times(first) & times(scratch)
    assert f"the {len(times(run))} of" in lab.train()["why"]


@pytest.mark.parametrize("split", ['RandomSplit("a")', "TimeSplit(*zip(ends, ends[1:]))"])
def test_a_refit_continues_the_refit_and_is_tested_through_the_held_out_models(tmp_path, split):
    lab = Lab(tmp_path, split=split, options='refit="all"')
    first, second = lab.train(), lab.train(start_from=1)
    assert times(second) == times(first)
    assert trees(second)[:2] == trees(first) != trees(first, held_out=True)
    assert trees(second, held_out=True)[:2] == trees(first, held_out=True)
    assert lab.store.rebuild(f"{FAMILY}:2")["digest"] == second["digest"]
    with pytest.raises(TondoError, match=r"cannot be tested, because p\.m:2 was trained on"):
        lab.train(start_from=2, refit=False)
    newer = orders(seed=1).assign(ts=lambda rows: rows.ts + pd.Timedelta(days=60))
    lab.store.ingest("orders", newer)
    ends = {} if "Random" in split else {"test_until": "2026-04-01T00:00:00Z"}
    assert times(lab.train(start_from=2, refit=False, **ends)) <= {*newer.ts}


def test_a_parent_in_another_family_is_in_the_lineage_and_is_not_pruned(tmp_path):
    lab = Lab(tmp_path)
    for rounds in (2, 3, 4):
        lab.train(rounds=rounds)
    file = lab.project / "models/n/model.py"
    file.parent.mkdir()
    file.write_text((lab.project / "models/m/model.py").read_text().replace('"p.m"', '"p.n"'))
    lab.store.train("p.n", local=True, project=lab.project, start_from="p.m:1")
    with lab.platform.gallery() as gallery:
        assert gallery.get("p.n", 1).parent_names == ["p.m:1"]
    plan = plan_pruning(lab.platform, keep=1, older_than=0)
    reasons = {each.version.name: each.kept_for for each in plan.old}
    assert (reasons["p.m:1"], reasons["p.m:2"]) == ("parent of p.n:1", "")
    lab.apply(views="r, more")
    with pytest.raises(BadInput, match="adds 'more__d'"):
        lab.train(start_from=1)


def test_a_parent_in_another_project_is_refused(tmp_path):
    lab = Lab(tmp_path, views="r, past")
    lab.train()
    file = tmp_path / "q/models/m/model.py"
    file.parent.mkdir(parents=True)
    header = (lab.project / "project.yaml").read_text().replace("name: p", "name: q")
    (tmp_path / "q/project.yaml").write_text(header)
    model = replace(load_model(lab.project / "models/m/model.py"), family="q.m", start_from="p.m:1")
    with pytest.raises(NotFound, match=r"not found in the project of q\.m"):
        pin_parent(lab.platform, model, file, tmp_path)
    with lab.platform.gallery() as gallery:
        version = gallery.get(FAMILY, 1)
    request = RunRequest(FAMILY, {}, by="key:ann", reader_of=("p",))
    check_parent_rights(lab.platform, request, version)
    with pytest.raises(Forbidden):
        check_parent_rights(lab.platform, replace(request, reader_of=("q",)), version)


def test_variants_of_a_warm_start_are_trained_from_scratch(tmp_path):
    lab = Lab(tmp_path, views="r, more", rounds=20)
    lab.train(validate_until="2026-02-25T00:00:00Z")
    run = lab.train(start_from=1)
    result = lab.store.compress("p.m:2", max_loss=0.5, register=True)
    variant = lab.store.run(result["registered"]["run"])
    assert (len(result["variants"]), times(variant)) == (3, times(run))
    assert "start_from" not in variant["parameters"]
    assert lab.store.rebuild("p.m:3")["digest"] == result["registered"]["digest"]


def test_a_backtest_trains_from_scratch(tmp_path):
    lab = Lab(tmp_path, split="RollingSplit(f.days(20), f.days(5), f.days(5))", options=CHAMPION)
    lab.train(promote=True)
    options = {"every": "10d", "local": True, "project": lab.project}
    warm = lab.store.backtest(FAMILY, **options)
    lab.apply(options="")
    assert warm["periods"] == lab.store.backtest(FAMILY, **options)["periods"]
    assert "from scratch" in warm["training_rows"]
