"""Earlier labels of an entity are features once they are known."""

import numpy as np
import pandas as pd
import pytest

from tests.support.training.drafting.assumptions import panel
from tests.support.training.drafting.structure import ROWS, days, draft, loans, random
from tondo.app.errors import BadInput
from tondo.features.durations import DAY, HOUR

__all__ = ["draft", "random"]


def ratings(random):
    reader = random.integers(0, 60, ROWS)
    y = (random.normal(size=60)[reader] + random.normal(size=ROWS)).round(2)
    return pd.DataFrame(loans(random, reader_id=reader, y=y))


@pytest.mark.sampled
@pytest.mark.parametrize(("option", "delay"), [("", 0), ("3d", 3 * DAY), ("5h", 5 * HOUR)])
def test_a_label_counts_only_after_its_delay(draft, random, option, delay):
    """Windows of this length end at midnight."""
    rows = ratings(random)
    project = draft({"loans": rows}, label_delay=option)
    assert project.model.spine.label_delay == delay
    joined = project.load().join(rows, "y_inputs", time="lent_at").to_pandas()
    pairs = rows.reset_index().merge(rows, on="reader_id", suffixes=("", "_then"))
    limit = pairs.lent_at
    if delay:
        limit = (limit - pd.Timedelta(delay, "us").ceil("D")).dt.floor("D")
    expected = pairs[pairs.lent_at_then < limit].groupby("index").y_then.mean()
    np.testing.assert_allclose(joined.reader_loans__y_mean, expected.reindex(rows.index))
    assert not project.questions


def test_the_option_turns_earlier_labels_off(draft, random):
    assert not draft({"loans": ratings(random)}, label_delay="none").reads("y")


def test_an_outcome_without_a_known_delay_is_a_question(draft, random):
    """Unless earlier outcomes say nothing about later ones."""
    rows = ratings(random)
    assert not draft({"loans": rows.assign(y=random.random(ROWS) < 0.4)}).questions
    tables = {"loans": rows.assign(y=rows.y > 0)}
    assert draft(tables).questions == ["uncertain-label"]
    assert not draft(tables, label_delay="0").questions


def test_the_newest_rows_without_a_label_show_its_delay(draft, random):
    rows = ratings(random)
    rows.loc[rows.lent_at > rows.lent_at.max() - pd.Timedelta(days=9.5), "y"] = None
    age = rows.lent_at.max() - rows.dropna().lent_at.max()
    assert draft({"loans": rows}).model.spine.label_delay == age.ceil("D").days * DAY


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize(("kind", "delay"), [("sum", 7), ("walk", 0), ("season", 0), ("level", 0)])
def test_a_sum_of_later_rows_is_known_when_they_are(draft, seed, kind, delay):
    """A quantity that merely changes slowly is known at once."""
    random = np.random.default_rng(seed)
    noise = random.gamma(2, 5, (30, 207))
    labels = {
        "sum": sum(noise[:, day : day + 200] for day in range(7)),
        "walk": (noise - 10).cumsum(1)[:, :200],
        "season": noise[:, :200] + 30 * np.sin(np.arange(200) * 2 * np.pi / 7),
        "level": noise[:, :200] + 20 * noise[:, -1:],
    }[kind]
    model = draft({"machines": panel(random, labels.round(2))}).model
    assert model.spine.label_delay == delay * DAY


def test_a_name_is_a_key_if_its_earlier_labels_matter(draft, random):
    town, color = random.integers(0, 40, (2, ROWS))
    y = random.normal(size=40)[town] + random.normal(size=ROWS)
    rows = loans(random, town=[f"T{n}" for n in town], color=[f"C{n}" for n in color], y=y)
    assert draft({"loans": rows}).report.summary["History"].startswith("earlier y by town, known")


def test_a_forecast_takes_its_delay_from_the_horizon(draft, random):
    sales = {"day": days(range(ROWS)), "y": random.random(ROWS)}
    with pytest.raises(BadInput, match="does not apply to a forecast"):
        draft({"sales": sales}, ahead=DAY, label_delay="3d")


def test_a_few_rows_with_the_same_time_do_not_cost_the_last_label(draft, random):
    rows = ratings(random)
    rows = pd.concat([rows, rows.head(20).assign(pages=1)]).sort_values("lent_at")
    assert '"y_last"' in draft({"loans": rows}).definitions


def test_nothing_that_only_tells_the_date_is_a_feature(draft, random):
    """A model would apply the level of its last training days to all later rows."""
    rows = ratings(random)
    rows = rows.assign(reader_id=rows.reader_id % 2, day=(rows.lent_at - rows.lent_at[0]).dt.days)
    project = draft({"loans": rows.rename(columns={"day": "serial"})})
    assert "Left out: serial, because it only repeats lent_at" in project.said
    assert '"y_recent_mean"' in project.definitions
    assert '"y_known_count"' not in project.definitions


def test_naive_rules_use_earlier_labels_only_if_the_model_may(draft, random):
    rows = ratings(random)
    assert draft({"loans": rows}).model.gates.naive.entities == (("reader_id",),)
    assert draft({"loans": rows}, label_delay="none").model.gates.naive is None
    model = draft({"loans": rows.drop(columns="reader_id")}).model
    assert model.gates.naive
    assert model.spine.label_delay == 0  # or training would warn that it has no rule
