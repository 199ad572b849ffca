"""Drafts a project that predicts a column: an outcome, a quantity or a series."""

from __future__ import annotations

from dataclasses import replace

from tondo.features.errors import BadInput
from tondo.features.findings.finding import run_checks
from tondo.training.drafting.checks.labels import LABEL_CHECKS
from tondo.training.drafting.draft import Draft
from tondo.training.drafting.explanations import explain_draft
from tondo.training.drafting.feature_names import to_feature_name
from tondo.training.drafting.features.stage import choose_features
from tondo.training.drafting.link.merging import find_join_paths
from tondo.training.drafting.link.stage import link_tables
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.prepare.stage import PreparedTables
from tondo.training.drafting.profile.periods import format_duration_words
from tondo.training.drafting.screen.stage import screen_tables
from tondo.training.drafting.split.stage import Split, choose_split
from tondo.training.drafting.target.main_table import MainTable, profile_main_table

_OUTPUT_DESCRIPTIONS = {
    "probability": "The probability that {} is {}",
    "classes": "Which {} it is",
    "value": "The value of {}",
}


def draft_label_column(prepared: PreparedTables, options: InitOptions) -> Draft:
    """Runs the stages from linking to features.

    Raises BadInput if the data is ambiguous. The hint names the option that resolves it.
    """
    tables, links, findings = link_tables(prepared.tables, options)
    paths = find_join_paths(tables, options.main, links)
    main = profile_main_table(paths.tables[options.main], prepared.time, links, options)
    screened = screen_tables(main, paths, prepared.time, options)
    split = choose_split(main, options)
    features = choose_features(main, screened, split, links, options)
    outcome = main.outcome
    positive_class = "true" if outcome.happened is None else outcome.happened
    draft = Draft(
        name=to_feature_name(options.label),
        description=_OUTPUT_DESCRIPTIONS[outcome.answer].format(options.label, positive_class)
        + ".",
        outcome=outcome,
        time=main.time,
        split=split,
        features=features,
        findings=findings,
        assumptions=[] if split.by else [_label_assumption(main, split, options)],
    )
    draft = explain_draft(draft, screened, paths, options)
    if not (features.inputs or features.views):
        raise _no_features_error(draft)
    return replace(draft, findings=(*draft.findings, *run_checks(LABEL_CHECKS, (draft, options))))


def _label_assumption(main: MainTable, split: Split, options: InitOptions) -> str:
    when = f"within {format_duration_words(split.gap)} of" if split.gap else "as of"
    fix = "add the delay to --ahead" if options.ahead else "pass its delay to --label-delay"
    return f"The value of {options.label} is known {when} its {main.time}. If not, {fix}."


def _no_features_error(draft: Draft) -> BadInput:
    reasons = [f"{name} is left out, because {draft.left_out[name]}." for name in draft.suspects]
    reasons += [f"{name} is not used, because {reason}." for name, reason in draft.unused.items()]
    reasons = reasons or ["Add tables with --data, or predict another column."]
    if draft.time:
        reasons.append(
            "To forecast the target from its earlier values, add a horizon such as --ahead 7d."
        )
    problem = (
        f"{draft.main.name} has no usable feature columns for predicting "
        f"{draft.outcome.column.name!r}"
    )
    return BadInput(problem, " ".join(reasons))
