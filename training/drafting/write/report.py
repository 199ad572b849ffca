"""Reports on a draft: in one screen, and in full in a file of the project."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from tondo.features.definitions.horizon import Horizon
from tondo.features.findings import Finding
from tondo.training.drafting.draft import Draft
from tondo.training.drafting.features.views import View
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.options.column_names import option_name
from tondo.training.drafting.profile.measures import count_keys
from tondo.training.drafting.profile.periods import format_duration_words
from tondo.training.drafting.write.prepare_file import RAW_FOLDER

ASSUMPTIONS_HEADING = (
    "The score relies on these assumptions, which cannot be verified from the data:"
)

REPORT_FILE = "init-report.txt"
_MAX_QUESTIONS, _MAX_WORDS, _MAX_NAMES = 3, 180, 6
"""The limits of the screen. The words leave room for the commands that follow it."""
_QUESTION_ORDER = (
    "rejected-rows",
    "uncertain-time",
    "label-leak",
    "uncertain-label",
    "uncertain-key",
    "immature-labels",
    "test-overlap",
    "hindsight",
)
"""The codes that most affect whether the score can be trusted. Others follow them."""


@dataclass(frozen=True, slots=True)
class DraftReport:
    """The decisions and findings of init. Iteration yields the lines of the full report.

    Attributes:
        summary: The main decisions, by heading.
        findings: The warnings, most important first, and then the notes.
        commands: The commands to run next.
    """

    summary: Mapping[str, str]
    findings: Sequence[Finding]
    assumptions: Sequence[str]
    commands: Sequence[str]

    @property
    def warnings(self) -> list[Finding]:
        """The findings that the user should look at."""
        return [finding for finding in self.findings if finding.severity == "warning"]

    def reworded(self, edit: Callable[[str], str]) -> DraftReport:
        """Applies ``edit`` to all texts but the commands."""
        return DraftReport(
            {heading: edit(text) for heading, text in self.summary.items()},
            [finding.reworded(edit) for finding in self.findings],
            [*map(edit, self.assumptions)],
            self.commands,
        )

    def screen(self, folder: Path) -> list[str]:
        """Returns the summary, the questions that fit beside it, and where the rest is."""
        lines, shown = self._summary_lines(), list[Finding]()
        for finding in self.warnings:
            is_new = (
                all(finding.code != each.code for each in shown)
                or len(self.warnings) <= _MAX_QUESTIONS
            )
            words = len(" ".join(map(str, [*lines, *shown, finding])).split()) + len(shown)
            shown += (
                [finding] if is_new and len(shown) < _MAX_QUESTIONS and words < _MAX_WORDS else []
            )
        count = len(self.warnings) - len(shown)
        more = f", with {count} more {'question' if count == 1 else 'questions'}" if count else ""
        return [*lines, *(f"? {each}" for each in shown), f"Details: {folder / REPORT_FILE}{more}"]

    def __iter__(self) -> Iterator[str]:
        yield from self._summary_lines()
        notes = [finding for finding in self.findings if finding.severity != "warning"]
        for heading, lines in (
            ("Questions:", [f"? {each} [{each.code}]" for each in self.warnings]),
            (ASSUMPTIONS_HEADING, [f"- {text}" for text in self.assumptions]),
            ("Decisions:", [f"- {str(each).removesuffix('.')}." for each in notes]),
        ):
            yield from ["", heading, *lines] if lines else ()

    def _summary_lines(self) -> list[str]:
        return [f"{heading + ':':9}{text}" for heading, text in self.summary.items() if text]


def build_report(
    draft: Draft,
    options: InitOptions,
    findings: Iterable[Finding],
    rows: str,
    commands: Sequence[str],
) -> DraftReport:
    """Returns the report. ``rows`` describes the training rows, unless they are a table's."""
    prepared = [table for table, _ in draft.sources().values() if table.changes]
    notes = [
        *(
            Finding("skipped-columns", f"Left out: {name}, because {why}.", subject=name)
            for name, why in draft.left_out.items()
        ),
        *(
            Finding(
                "inferred",
                f"Prepared: data/{t.name}.parquet {', and '.join(t.changes)}.",
                subject=t.name,
            )
            for t in prepared
        ),
        *(
            Finding("inferred", _describe_view(view), subject=view.table.name)
            for view in draft.features.views
        ),
    ]
    if draft.features.inputs:
        notes.append(
            Finding(
                "inferred", f"Requests supply {', '.join(c.name for c in draft.features.inputs)}."
            )
        )
    if prepared:
        hint = (
            f"Put files with only the new rows in {RAW_FOLDER}/TABLE/, and run: python prepare.py"
        )
        notes.append(Finding("inferred", "Later data must be prepared too", hint))
    ranks = {code: rank for rank, code in enumerate(_QUESTION_ORDER)}
    ranked = sorted(
        dict.fromkeys([*findings, *notes]), key=lambda each: ranks.get(each.code, len(ranks))
    )
    return DraftReport(_summarize(draft, options, rows), ranked, draft.assumptions, commands)


def _summarize(draft: Draft, options: InitOptions, rows: str) -> dict[str, str]:
    features, label = draft.features, draft.outcome.column
    columns = [c for c in draft.feature_columns() if c.origin != label.origin and c.origin[1]]
    advice = "--drop any that come too late"
    if features.horizon:
        columns = [
            column for column in columns if column.name not in features.views[0].join.columns
        ]
    names = {option_name(column.origin, options.main): None for column in columns}
    if features.horizon:
        planned = [column.name for column in features.inputs if column.is_kept]
        advice = f"only their past; --keep those of {options.main} that are known ahead"
        if planned:
            advice = f"requests send {_list_names(planned)}; of any others, only their past"
    inputs = _list_names(sorted(names, key=lambda name: -draft.scores.get(name, 0)))
    keys = _list_names([" and ".join(key) for key in features.label_keys])
    delay = f"after {format_duration_words(draft.split.gap)}" if draft.split.gap else "at once"
    served = ""
    history = f"earlier {label.name} by {keys}, known {delay} (--label-delay)"
    if features.horizon:
        count = count_keys(draft.main, features.views[0].join.columns)
        series = f"{count:,} series by {keys} (--key)" if count > 1 else "one series"
        history, served = series, _describe_horizon(features.horizon.definition)
    return {
        "Label": draft.description,
        "Rows": rows or f"{label.non_null_count:,} in {draft.main.name}",
        "Time": f"{draft.time} (--time)" if draft.time else "none (--time)",
        "Split": draft.split.summary,
        "Inputs": inputs and f"{inputs} ({advice})",
        "History": keys and history,
        "Serves": served,
        "Leaks": f"left out {_list_names(draft.suspects)} (--keep)" if draft.suspects else "",
        "Unused": _list_names([*draft.unused]),
    }


def _describe_horizon(horizon: Horizon) -> str:
    if horizon.step is None:
        return f"the forecast for {horizon.describe()} after the request"
    period = {"1d": "day", "1h": "hour", "7d": "week", "1mo": "month"}.get(horizon.format(1))
    return f"the forecast for {horizon.describe()} after the last complete {period or 'period'}"


def _list_names(names: Sequence[str]) -> str:
    more = f" and {len(names) - _MAX_NAMES:,} more" if names[_MAX_NAMES:] else ""
    return ", ".join(names[:_MAX_NAMES]) + more


def _describe_view(view: View) -> str:
    keys, table = " and ".join(view.join.columns), view.table.name
    if view.is_history:
        return f"Features use the history of {table} for the same {keys}."
    names = ", ".join(column.name for column in view.reads) or "the presence"
    return (
        f"Features include {names} of each {keys} from "
        f"{table}{view.time and f', as of {view.time}'}."
    )
