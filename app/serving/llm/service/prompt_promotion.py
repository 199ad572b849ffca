"""Checks a prompt version before it gets callers, and moves labels forward and back."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Any

from tondo.app.errors import BadInput, Conflict
from tondo.app.installation.audit_log.record import audit_attempt
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.serving.deployments import (
    Rollback,
    UndoneRollout,
    UndoOptions,
    VersionChange,
    VersionHistory,
    decide_undo,
    replay_changes,
    undo_result,
)
from tondo.app.serving.llm.results.prompts import PromotedPrompt
from tondo.app.serving.llm.service.assembly import (
    open_prompt_store,
    open_route_table,
    open_run_store,
)
from tondo.app.serving.llm.service.prompt_rights import projects_losing_access
from tondo.features.system.file_locks import file_lock
from tondo.genai_gateway.errors import BadRequest
from tondo.genai_gateway.prompts.compatibility import breaking_changes, read_settings
from tondo.genai_gateway.prompts.evaluation import EvaluationRun, compare_scores
from tondo.genai_gateway.prompts.store import PRODUCTION_LABEL, PromptStore
from tondo.genai_gateway.prompts.template import PromptTemplate


def store_version(
    platform: Platform, template: PromptTemplate, content: Any, *, force: bool, reason: str
) -> PromptTemplate:
    """Stores a version. A first one that takes over the callers of another prompt is checked."""
    store = open_prompt_store(platform)
    with _lock_prompts(platform):
        hidden = None if store.versions(template.name) else _hidden_prompt(platform, template)
        problems = _caller_problems(platform, hidden, template) if hidden else []
        hint = "Choose another name. To take over its callers anyway, add: --force --reason TEXT"
        with _require_pass(platform, hidden, template, problems, force, reason, hint):
            return store.add(template.name, content)


def promote_version(
    platform: Platform, template: PromptTemplate, label: str, *, force: bool, reason: str
) -> PromotedPrompt:
    """Moves a label, if the version passes the check against the one that has it now.

    Raises Conflict if it fails, unless ``force`` is set.
    """
    store, name = open_prompt_store(platform), template.name
    with _lock_prompts(platform):
        standing = _label_history(store, name, label).standing
        current = store.get(name, standing[-1]) if standing else None
        problems, notes = list[str](), list[str]()
        if current is not None and template.version not in standing:
            problems, notes = _compare_evaluations(platform, current, template)
            problems += _caller_problems(platform, current, template)
            notes += _api_notes(current, template)
        option = "" if label == PRODUCTION_LABEL else f" --label {label}"
        command = f"tondo llm prompts promote {template.label}{option} --force --reason accepted"
        hint = f"To promote it anyway: {command}"
        with _require_pass(platform, current, template, problems, force, reason, hint):
            store.promote(name, template.version, label)
    return {
        "promoted": template.label,
        "label": label,
        "previous": current.version if current else None,
        "forced": problems,
        "notes": notes,
    }


def undo_promotion(
    platform: Platform,
    name: str,
    label: str,
    from_version: int | None,
    to_version: int | None,
    require_rights: Callable[[PromptTemplate], None],
) -> UndoneRollout:
    """Returns a label to an earlier version, by the rules of ``decide_undo``."""
    store = open_prompt_store(platform)
    option = "" if label == PRODUCTION_LABEL else f" --label {label}"
    with _lock_prompts(platform):
        history = _label_history(store, name, label)
        command = f"tondo llm prompts undo {name}{option}"
        options = UndoOptions(f"Prompt/{name}", command, history, served=history.standing)
        decision = decide_undo(options, from_version, to_version)
        if isinstance(decision, Rollback):
            require_rights(store.get(name, decision.to_version))
            store.promote(name, decision.to_version, label)
    return undo_result(decision)


def _lock_prompts(platform: Platform) -> AbstractContextManager[int]:
    """Keeps the version that was checked against in place, until the label has moved."""
    root = LlmHome.of(platform).root
    root.mkdir(parents=True, exist_ok=True)
    return file_lock(root / "prompts.lock")


def _label_history(store: PromptStore, name: str, label: str) -> VersionHistory:
    return replay_changes(map(VersionChange, store.history(name, label)))


@contextmanager
def _require_pass(
    platform: Platform,
    old: PromptTemplate | None,
    new: PromptTemplate,
    problems: Sequence[str],
    force: bool,
    reason: str,
    hint: str,
) -> Iterator[None]:
    """Raises Conflict for a failed check. If it is forced, audits what failed, and why."""
    if old is None or not problems:
        yield
        return
    if not force:
        raise Conflict("\n  ".join([f"{new.label} cannot replace {old.label}:", *problems]), hint)
    if not reason.strip():
        raise BadInput("--force needs a reason for the audit log", "Add --reason TEXT.")
    details = f"over {old.label}: {'; '.join(problems)}"
    with audit_attempt(platform, "Prompt", new.label, "force", details) as attempt:
        attempt.reason = reason
        yield


def _hidden_prompt(platform: Platform, template: PromptTemplate) -> PromptTemplate | None:
    """Returns the shared prompt or the adapter's template that a new prompt's name means now."""
    store, short_name = open_prompt_store(platform), template.name.rpartition("/")[2]
    if store.versions(short_name):
        return store.get(short_name)
    if not LlmHome.of(platform).config.exists():
        return None
    return open_route_table(platform).prompt(short_name, template.project or None)


def _caller_problems(platform: Platform, old: PromptTemplate, new: PromptTemplate) -> list[str]:
    problems = breaking_changes(old, new)
    if (old.model, old.lookup) == (new.model, new.lookup):
        return problems
    routes = open_route_table(platform) if LlmHome.of(platform).config.exists() else None
    old_route, new_route = (routes.get(each.model) if routes else None for each in (old, new))
    if old_route is not None and new_route is None:
        problems.append(f"the gateway has no model {new.model}")
    with platform.catalog() as catalog:
        if projects := projects_losing_access(catalog, (old, old_route), (new, new_route)):
            problems.append(f"its model or its features are closed to {', '.join(projects)}")
    return problems


def _api_notes(old: PromptTemplate, new: PromptTemplate) -> list[str]:
    """Such settings are usual tuning, and it is not known which API the callers use."""
    with suppress(BadRequest):
        if (extra := read_settings(new).extra) and not read_settings(old).extra:
            return [f"it sets {', '.join(extra)}, so only the Chat Completions API can call it"]
    return []


def _compare_evaluations(
    platform: Platform, old: PromptTemplate, new: PromptTemplate
) -> tuple[list[str], list[str]]:
    """Returns the problems and the notes from each set of cases that has scored both versions."""
    runs = open_run_store(platform).runs(new.name)
    old_runs, new_runs = _latest_runs(runs, old), _latest_runs(runs, new)
    problems, notes = list[str](), list[str]()
    for measure in sorted(old_runs.keys() & new_runs.keys()):
        old_run, new_run = old_runs[measure], new_runs[measure]
        is_worse = compare_scores(new_run.scores, old_run.scores).verdict == "worse"
        scores = f"{new_run.mean:.3f} against {old_run.mean:.3f}"
        (problems if is_worse else notes).append(
            f"it scores {scores} on the same {len(new_run.scores):,} cases"
        )
    if not problems and not notes:
        command = f"tondo llm evaluate {old.label} {new.label} --cases FILE"
        notes.append(f"only its inputs and outputs were checked. To compare scores: {command}")
    return problems, notes


def _latest_runs(
    runs: Sequence[EvaluationRun], template: PromptTemplate
) -> dict[str, EvaluationRun]:
    """Returns a version's latest run on each set of cases, with the model that callers get."""
    return {
        run.measure: run
        for run in runs
        if run.version == template.version and run.model in ("", template.model)
    }
