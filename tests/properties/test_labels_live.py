"""Logged predictions get the labels that training and plain loops give the same rows."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from tests.support.app.live_labels import FAMILY, log_rows, open_shop, payment_rows, write_shop
from tests.support.training.learnable_flights import START
from tests.unit.conftest import times
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.quality.service.logged_outcomes import LoggedOutcomes, concat_outcomes
from tondo.app.monitoring.quality.service.outcomes import (
    join_outcomes,
    load_live_model,
    request_rows,
)
from tondo.features.definitions.library import resolve
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND
from tondo.features.offline.shuffle import spill
from tondo.training.rows.labeled_spine import read_labeled_spine, read_times
from tondo.training.rows.spine import LABEL

pytestmark = pytest.mark.thorough

ROWS, CARDS, DAYS = 900, 12, 40
SPEND = 'f.Label(payments, f.sum(f.col("amount")), within=f.days(2), on="card")'
LATE = 'available_at="seen_at", event_id="id", lateness=f.hours(6),'


def random_payments() -> tuple[Any, Any, Any, pa.Table]:
    """Returns payments on the hour, so that many are exactly at the end of another's window."""
    random = np.random.default_rng(0)
    hours, cards = np.divmod(random.choice(DAYS * 24 * CARDS, ROWS, replace=False), CARDS)
    at, amounts = START + hours * HOUR, random.integers(1, 100, ROWS).astype(float)
    seen_at = times(at + random.integers(0, 5 * HOUR, ROWS))
    return cards, at, amounts, payment_rows(cards, at, amount=amounts, seen_at=seen_at)


def live_outcomes(platform: Platform, log: pa.Table, **options: Any) -> LoggedOutcomes:
    """Labels a log in uneven batches, of which one is empty."""
    model, plan = load_live_model(platform, FAMILY), resolve(platform.library(), "fraud")
    batches = [log.slice(0, 1), log.slice(1, 0), log.slice(1, 300), log.slice(301)]
    requests = (request_rows(batch, plan) for batch in batches)
    parts = list(join_outcomes(platform, model, plan, requests, **options))
    assert [len(part.labels) for part in parts] == [len(batch) for batch in batches]
    return concat_outcomes(parts)


def training_labels(platform: Platform) -> dict[tuple[int, int], Any]:
    """Returns the labels of the training rows by card and time."""
    model, library = load_live_model(platform, FAMILY), platform.library()
    plans, now = [resolve(library, "fraud")], platform.clock.now()
    rows = read_labeled_spine(model, platform.lake(), plans, library.sources(), now=now).rows
    cards = [int(card[1:]) for card in rows["card"].to_pylist()]
    keys = zip(cards, read_times(rows, "paid_at").tolist(), strict=True)
    return dict(zip(keys, rows[LABEL].to_pylist(), strict=True))


@pytest.mark.parametrize(
    ("spine", "source"),
    [
        (f"label={SPEND}", ""),
        (f"label={SPEND}", LATE),
        (f'label={SPEND}, served="id"', ""),
        (f'label={SPEND}, where=f.col("amount") > 30', ""),
        ("label=" + SPEND.replace(")), ", ')) - f.col("amount"), after=f.days(1), '), ""),
        (f'label={{"next": {SPEND}, "now": "amount"}}, label_delay=f.days(9)', ""),
        ('label="amount", label_delay=f.days(20)', LATE),
        ('label="amount", label_known_at="seen_at", complete_until="2013-01-20T00:00:00Z"', ""),
        ('label="amount", label_known_at="seen_at", label_delay=f.days(9), served="id"', ""),
    ],
)
def test_a_request_just_before_or_after_its_event_gets_the_training_label(
    tondo: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, spine: str, source: str
) -> None:
    """The clock is far ahead of the data, the rows spill to disk, and some have duplicates."""
    monkeypatch.setattr(spill, "MAX_BUFFERED_ROWS", 600)
    cards, at, amounts, payments = random_payments()
    if source:
        copies = payment_rows(cards[:99], at[:99], seen_at=times(at[:99] + 5 * HOUR))
        payments = pa.concat_tables([copies, payments])
    answer = 'answer="values",' if "next" in spine else 'answer="value",'
    platform = open_shop(tondo, write_shop(tmp_path / "shop", spine, source, answer), 99, payments)
    offsets = np.random.default_rng(1).choice([-9 * MINUTE, -1, 0, 1, 3 * SECOND], ROWS)
    outcomes = live_outcomes(platform, log_rows(cards, at + offsets))
    labels, training = outcomes.labels.to_pylist(), training_labels(platform)
    assert labels == [training.get(key) for key in zip(cards, at, strict=True)]
    assert 300 < outcomes.is_known.sum() < ROWS
    assert outcomes.counts["OVERDUE"] == outcomes.is_pending.sum() > 0
    if spine == f"label={SPEND}":
        assert (outcomes.is_known != outcomes.is_pending).all()
        assert (outcomes.complete_at == at + 2 * DAY + 6 * HOUR * bool(source)).all()
        for row in np.flatnonzero(outcomes.is_known):
            in_window = (cards == cards[row]) & (at > at[row]) & (at <= at[row] + 2 * DAY)
            assert labels[row] == amounts[in_window].sum()


def test_requests_for_regular_rows_are_labeled_from_their_own_time(
    tondo: Any, tmp_path: Path
) -> None:
    """An event right after the request counts, and an earlier ``now`` hides later outcomes."""
    cards, at, amounts, payments = random_payments()
    shop = write_shop(tmp_path / "shop", f"every=f.days(1), label={SPEND}", model='answer="value",')
    platform = open_shop(tondo, shop, 99, payments)
    training = training_labels(platform)
    log = log_rows(*zip(*training, strict=True))
    assert live_outcomes(platform, log).labels.to_pylist() == list(training.values())
    outcomes = live_outcomes(platform, log_rows(cards, at - 1), now=START + 20 * DAY)
    assert outcomes.labels.to_pylist() == [
        amounts[(cards == card) & (at >= time) & (at < time + 2 * DAY)].sum()
        if at.min() <= time <= START + 18 * DAY
        else None
        for card, time in zip(cards, at - 1, strict=True)
    ]
    assert set(outcomes.counts) == {"PENDING", "UNCOVERED"}


def test_an_event_id_or_a_field_identifies_the_trigger(tondo: Any, tmp_path: Path) -> None:
    """They win over a nearer event. A request without any nearby event is reported."""
    at = START + np.r_[0, 2 * SECOND, HOUR, np.arange(-1, 5) * DAY]
    payments = payment_rows([1, 1, 1] + [2] * 6, at, amount=2.0 ** np.arange(9))
    feature = 'f.sum(f.col("amount")).over(f.days(1)).including_request()'
    shop = write_shop(
        tmp_path / "s", f"label={SPEND}", 'event_id="id",', 'answer="value",', feature
    )
    fields = [{"amount": 9.0}, {"amount": 2.0}, {"amount": 9.0, "id": "r2"}, {"amount": 9.0}]
    log = log_rows([1] * 4, [START] * 3 + [START - HOUR], request=list(map(json.dumps, fields)))
    outcomes = live_outcomes(open_shop(tondo, shop, 9, payments), log)
    assert outcomes.labels.to_pylist() == [6, 4, 0, 7]
    assert outcomes.counts == {"UNTRIGGERED": 1}


def test_doubtful_matches_of_a_delayed_column_are_reported(tondo: Any, tmp_path: Path) -> None:
    """A row without a label does not pass its request on to the next row."""
    at = START + np.array([0, 0, DAY, 0, DAY, 0])
    seen_at = times([START + 30 * DAY] * 5 + [None])
    amounts = [1.0, 2.0, 3.0, None, 5.0, 6.0]
    payments = payment_rows([1, 1, 2, 3, 3, 5], at, amount=amounts, seen_at=seen_at)
    spine = 'label="amount", label_known_at="seen_at"'
    platform = open_shop(
        tondo, write_shop(tmp_path / "s", spine, "", 'answer="value",'), 31, payments
    )
    outcomes = live_outcomes(platform, log_rows([1, 2, 3, 4, 5], [START] * 5))
    assert outcomes.labels.to_pylist() == [None, 3, None, None, None]
    assert outcomes.counts == {"AMBIGUOUS": 1, "DISTANT": 1, "UNMATCHED": 1, "PENDING": 1}
    assert outcomes.summarize_pending() == {"count": 1, "first": None, "last": None}


@pytest.mark.parametrize("delay", ["", "label_delay=f.days(1)"])
def test_a_row_with_the_exact_float_wins_over_a_nearer_one(
    tondo: Any, tmp_path: Path, delay: str
) -> None:
    """A value that no row has may have been rounded, so that request gets the nearest row."""
    at = START + np.array([MINUTE, HOUR, 2 * HOUR, *(np.arange(1, 6) * DAY)])
    payments = payment_rows([1, 1, 1] + [2] * 5, at, amount=2.0 ** np.arange(8))
    feature = 'f.sum(f.col("amount")).over(f.days(1)).including_request()'
    spine = f'time="paid_at", label="amount", {delay}'
    shop = write_shop(tmp_path / "s", spine, "", 'answer="value",', feature)
    requests = [json.dumps({"amount": amount}) for amount in (4.0, 2.0, 1.001)]
    log = log_rows([1] * 3, [START] * 3, request=requests)
    assert live_outcomes(open_shop(tondo, shop, 9, payments), log).labels.to_pylist() == [4, 2, 1]


@pytest.mark.parametrize("served", ["", 'served="id"'])
def test_a_plain_label_is_the_first_copy_and_must_have_arrived(
    tondo: Any, tmp_path: Path, served: str
) -> None:
    """Later copies are smaller or larger, so that no tie-break by value passes."""
    cards, at, amounts, payments = random_payments()
    copies = payment_rows(cards, at, amount=100.5 - amounts, seen_at=times(at + 5 * HOUR))
    spine = f'time="paid_at", label="amount", {served}'
    shop = write_shop(tmp_path / "shop", spine, LATE, 'answer="value",')
    platform = open_shop(tondo, shop, 20, pa.concat_tables([copies, payments]))
    outcomes = live_outcomes(platform, log_rows(cards, at - MINUTE), within=HOUR)
    has_arrived = read_times(payments, "seen_at") <= START + 20 * DAY
    assert outcomes.labels.to_pylist() == np.where(has_arrived, amounts, None).tolist()
    assert not live_outcomes(platform, log_rows(cards, at - MINUTE), within=MINUTE).is_known.any()
