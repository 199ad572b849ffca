"""Builds the hints shown in a deployment's status.

Commands must be safe to copy and paste, so each is followed by a semicolon or ends the hint.
"""

from __future__ import annotations


def rejected_version_hint(name: str, advice: str = "", undo_options: str = "") -> str:
    """Returns the hint for a rejected version. ``undo_options`` is set if undo is possible."""
    steps = f"retry: tondo rollout resume {name}"
    if undo_options:
        command = f"tondo rollout undo {name} {undo_options} --reason abandoned"
        steps += f"; to abandon the version: {command}"
    return f"{advice.removesuffix('.')}; to {steps}" if advice else f"To {steps}"


def missing_version_hint(family: str, reference: int | str) -> str:
    """Returns the hint for a deployment whose version or alias does not exist."""
    list_hint = f"see the versions: tondo models list {family}"
    if reference == "champion":
        return f"To train and promote a version: tondo train {family} --promote; to {list_hint}"
    return f"To {list_hint}"


def input_drift_hint(name: str) -> str:
    """Returns the hint for inputs that differ from the training data."""
    return f"Check these features. To deploy anyway: {_promote_command(name, 'inputs-checked')}"


def budget_freeze_hint(name: str) -> str:
    """Returns the hint for a rollout that is blocked by an exhausted error budget."""
    return (
        f"To see the error budget: tondo slo; to deploy anyway: {_promote_command(name, 'urgent')}"
    )


def inconclusive_hint(name: str) -> str:
    """Returns the hint for a stage with too few requests."""
    abort_command = f"tondo rollout abort {name} --reason inconclusive"
    promote_command = _promote_command(name, "accepted")
    return (
        f"Wait for more requests. To promote now: {promote_command}; to roll back: {abort_command}"
    )


def paused_hint(name: str) -> str:
    """Returns the hint for a paused rollout."""
    return f"To continue: tondo rollout resume {name}"


def _promote_command(name: str, reason: str) -> str:
    return f"tondo rollout promote {name} --reason {reason}"
