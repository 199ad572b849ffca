"""The results of each problem, and their summary."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import median

CLEAR_LOSS = 1.05
"""A model clearly loses to the naive rule if its error is more than this many times as large."""

HEADER = (
    f"{'problem':20}{'usable':9}{'metric':8}{'÷ LightGBM':>11}{'÷ naive':>8}{'lines':>6}"
    f"{'words':>6}{'CPU s':>6}  notes"
)


@dataclass(frozen=True, slots=True)
class Score:
    """The errors of Tondo's model, LightGBM and the naive rule on the same test rows."""

    metric: str
    error: float
    lightgbm: float
    naive: float
    promotable: bool
    test_rows: int
    retraining_held: str = ""

    @property
    def is_wrongly_promotable(self) -> bool:
        """Whether the model passes its gates although it clearly loses to the naive rule."""
        return self.promotable and self.error > CLEAR_LOSS * self.naive


@dataclass(frozen=True, slots=True)
class Attempt:
    """One run of ``init``. ``failure`` says why its project is not usable."""

    options: str
    created: bool
    cpu_s: float
    lines: int
    words: int
    failure: str | None = None
    score: Score | None = None


@dataclass(frozen=True, slots=True)
class Result:
    """A problem's first attempt, and the one with the answer if that was needed."""

    name: str
    attempts: Sequence[Attempt]

    @property
    def last(self) -> Attempt:
        """The attempt that counts."""
        return self.attempts[-1]

    @property
    def usable(self) -> str:
        """``first``, ``answered`` or ``no``."""
        return "no" if self.last.failure else "first" if len(self.attempts) == 1 else "answered"


def format_row(result: Result) -> str:
    """Formats a result as a line below ``HEADER``."""
    last, score = result.last, result.last.score
    notes = [attempt.failure for attempt in result.attempts if attempt.failure]
    errors = ""
    if score:
        errors = f"{score.metric:8}{score.error / score.lightgbm:11.2f}"
        errors += f"{score.error / score.naive:8.2f}"
        notes += ["promotable, but loses to the naive rule"] if score.is_wrongly_promotable else []
        notes += [] if score.promotable else ["held"]
        notes += [score.retraining_held] if score.retraining_held else []
    return (
        f"{result.name:20}{result.usable:9}{errors:27}{last.lines:6}{last.words:6}"
        f"{last.cpu_s:6.1f}  {'; '.join(notes)}"
    ).rstrip()


def summarize(results: Sequence[Result], reference_cpu_s: Mapping[str, float]) -> dict[str, str]:
    """Returns the summary's rows.

    Errors are those of usable projects. Output and CPU time are those of runs that created a
    project, since a refusal is short and fast.
    """
    usable = [result.usable for result in results]
    rows = {
        "usable at the first try, or after one answer": f"{len(usable) - usable.count('no')} of "
        f"{len(usable)} ({usable.count('first')} at the first try)"
    }
    if scores := [result.last.score for result in results if result.last.score]:
        ratios = [score.error / score.lightgbm for score in scores]
        rows["error ÷ LightGBM's: median; worst"] = f"{median(ratios):.2f}; {max(ratios):.2f}"
        losses = sum(score.is_wrongly_promotable for score in scores)
        rows["promotable models that clearly lose to the naive rule"] = str(losses)
        held = sum(bool(score.retraining_held) for score in scores)
        rows["promotable models that are held as a retraining"] = str(held)
    if created := {result.name: result.last for result in results if result.last.created}:
        for unit in ("lines", "words"):
            counts = [getattr(attempt, unit) for attempt in created.values()]
            rows[f"printed {unit}: median; maximum"] = f"{median(counts):g}; {max(counts)}"
        rows["CPU seconds"] = f"{sum(attempt.cpu_s for attempt in created.values()):.1f}"
    if names := created.keys() & reference_cpu_s.keys():
        ratio = sum(created[n].cpu_s for n in names) / sum(reference_cpu_s[n] for n in names)
        rows["CPU time ÷ the reference's"] = f"{ratio:.2f} (problems: {len(names)})"
    return rows
