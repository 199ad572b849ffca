"""After a change of meaning, the champion is still asked with the features that it learned."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

import tondo as python_api
from tests.support.findings.texts import finding_texts
from tests.support.training.learnable_flights import MINUTE, START
from tests.support.training.trained import tried_here
from tests.unit.conftest import create_table, times
from tondo.app.installation.compose import open_platform
from tondo.features.definitions.library import resolve
from tondo.features.offline.join import join_table
from tondo.serving.prediction_logs.buffer import table_name

pytestmark = pytest.mark.usefixtures("no_plots")

MODEL = """
from tondo.features import col
from tondo.training.canvas import Spine
from tests.support.training.learnable_flights import flights_model

SPINE = Spine("lake.payments", time="paid_at", label=col("amount") > 10.0, served={served!r})
MODEL = flights_model(family="shop.fraud", service="fraud", spine=SPINE, rounds=5)
"""


def payments() -> pa.Table:
    """One payment a minute; a card that paid much goes on to do so, more or less."""
    random, number = np.random.default_rng(4), np.arange(2_000)
    amounts = 10 + 8 * np.sin(number / 40) + random.normal(0, 4, 2_000)
    paid_at, ids = times(START + MINUTE * number), [f"r{i}" for i in number]
    return pa.table({"card": ["c"] * 2_000, "amount": amounts, "paid_at": paid_at, "answer": ids})


def log_served(version: int) -> None:
    """Logs what a version was served for every payment, by the definitions of today."""
    platform = open_platform()
    lake, plan = platform.lake(), resolve(platform.library(), "fraud")
    answers = join_table(plan, lake, payments(), time_column="paid_at")
    about = {"service": "fraud", "family": "shop.fraud", "version": version, "row": 0}
    about["arm"] = "champion"
    log = {name: [value] * answers.num_rows for name, value in about.items()}
    log |= {"request_id": answers["answer"], "at": answers["paid_at"]}
    log |= {output.column: answers[output.column] for output in plan.outputs}
    create_table(lake, table_name("shop.fraud"), pa.table(log))


@pytest.mark.thorough
def test_a_changed_unit_does_not_beat_the_champion(tondo: Any, shop: Path) -> None:
    """Its metrics stay what they were, whether rows are joined or were served in the new unit."""
    model = shop / "models" / "fraud" / "model.py"
    model.write_text(MODEL.format(served=""))
    assert tondo("apply", shop, "--yes").code == 0
    create_table(open_platform().lake(), "lake.payments", payments())
    ran = tondo("train", "shop.fraud", "--local", "--promote", "-o", "json")
    assert ran.code == 0, ran.err
    first = ran.data
    assert first["promoted"]
    assert first["value"] > 0.6
    file = shop / "definitions.py"
    file.write_text(file.read_text().replace('mean(col("amount"))', 'mean(col("amount") / 10)'))
    assert tondo("apply", shop, "--yes").code == 0
    joined = tondo("train", "shop.fraud", "--local", "-o", "json").data
    assert (joined["version"], joined["champion"]) == (2, first["metrics"])
    difference = python_api.open().measure_difference("shop.fraud:1", "shop.fraud:2")
    assert (difference["first"], difference["second"]) == (first["value"], joined["value"])
    log_served(2)
    model.write_text(MODEL.format(served="answer"))
    worse = ("--set", "rounds=1", "--set", "max_depth=1")
    ran = tondo("train", "shop.fraud", "--local", "--promote", *worse, "-o", "json").data
    assert (ran["champion"], ran["notCompared"]) == (first["metrics"], "")
    assert not ran["promoted"]


def test_a_test_period_of_one_outcome_is_refused(tondo: Any, shop: Path) -> None:
    """Nothing is trained or registered, and the run says why it failed."""
    text = MODEL.format(served="").replace('col("amount") > 10.0', '"label"')
    (shop / "models" / "fraud" / "model.py").write_text(text)
    assert tondo("apply", shop, "--yes").code == 0
    returned = pa.array([number < 1_600 and number % 2 == 1 for number in range(2_000)])
    rows = payments().append_column("label", returned)
    create_table(open_platform().lake(), "lake.payments", rows)
    ran = tondo("train", "shop.fraud", "--local")
    why = "shop.fraud: all 400 test rows have the label 0"
    assert (ran.code, ran.err.splitlines()[0]) == (1, f"Error: {why}")
    (run,) = tondo("get", "runs", "-o", "json").data
    assert run["status"]["conditions"][0]["message"] == why
    assert tondo("models", "list", "-o", "json").data == []


@pytest.mark.thorough
def test_rows_that_the_champion_learned_from_are_left_out(tondo: Any, shop: Path) -> None:
    """By the gates and by ``models compare``, when a later version has a longer test period."""
    (shop / "models" / "fraud" / "model.py").write_text(MODEL.format(served=""))
    assert tondo("apply", shop, "--yes").code == 0
    create_table(open_platform().lake(), "lake.payments", payments())
    ends = [f"train_until={START + MINUTE * 700}", f"validate_until={START + MINUTE * 1_000}"]
    with tried_here():
        first = tondo("train", "shop.fraud", "--local", "--promote", "-o", "json").data
        longer = ("--set", ends[0], "--set", ends[1])
        second = tondo("train", "shop.fraud", "--local", *longer, "-o", "json").data
    assert second["champion"] == first["metrics"]
    assert "400 of 1,000 test rows" in second["why"]
    assert "on the same 400 rows" in tondo("models", "compare", "shop.fraud:1", "shop.fraud:2").err


@pytest.mark.thorough
def test_only_another_meaning_of_the_label_holds_a_version(tondo: Any, shop: Path) -> None:
    model, train = shop / "models" / "fraud" / "model.py", ("train", "shop.fraud", "--local")
    model.write_text(MODEL.format(served=""))
    assert tondo("apply", shop, "--yes").code == 0
    create_table(open_platform().lake(), "lake.payments", payments())
    with tried_here():
        assert tondo(*train, "--promote", "-o", "json").data["promoted"]
        assert "may have changed" not in str(finding_texts(tondo(*train, "-o", "json").data))
        model.write_text(MODEL.format(served="").replace("> 10.0", "> 10"))
        assert not tondo(*train, "-o", "json").data["notCompared"]
        model.write_text(MODEL.format(served="").replace("> 10.0", "> 11.0"))
        other = tondo(*train, "--promote", "-o", "json").data
        assert (other["champion"], other["promoted"]) == (None, False)
        assert (
            "from (amount > 10.0) to (amount > 11.0), so the versions are not comp" in other["why"]
        )
        assert "not comparable" in tondo("models", "compare", "shop.fraud:1", "shop.fraud:4").err
        forced = tondo("models", "promote", "shop.fraud:4", "--force", "--reason", "new label")
        assert forced.code == 0
        assert "version 4 on @champion" in tondo("why", "ModelFamily/shop.fraud").out
