"""Rewrites error hints that suggest commands the caller has no permission to run."""

from __future__ import annotations

import re

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role

ASK_OPERATOR_HINT = "Ask an operator to fix this."
_COMMANDS_BY_ROLE = {
    Role.OPERATOR: (
        "up|down|restart|backup|restore|transfer|mlflow|alerts test|audit verify|metrics export"
        "|features (?:erase|snapshot)|lake (?:maintain|publish)|models prune|followers remove"
        "|llm (?:init|serve|start|stop|keys (?:create|revoke))|monitor check \\S+ --act"
        "|(?:delete|undo) (?:LanguageModel|Quota|Run)"
    ),
    Role.OWNER: (
        "keys|llm keys|alerts silence|models promote|experiment (?:adapt|decide)"
        "|rollout (?:pause|resume|promote|abort|undo)|train \\S+ --promote"
        "|(?:delete|undo) (?:Adapter|Chain|Deployment|Experiment|Project|Rule|Schedule)"
    ),
    Role.DEVELOPER: (
        "apply|undo|delete|train|tune|runs cancel|features (?:ingest|materialize)"
        "|models (?:compress|import|label|rebuild)"
    ),
}
"""The commands that require more than the viewer role, highest role first."""
_COMMAND_PATTERNS = {
    role: re.compile(rf"\btondo (?:{names})\b") for role, names in _COMMANDS_BY_ROLE.items()
}
_SENTENCE_END = re.compile(r"(?<=\.) (?=[A-Z`])")


def required_role_for_hint(text: str) -> Role:
    """Returns the lowest role that can run every command mentioned in ``text``."""
    if "TONDO_HOME" in text:
        return Role.OPERATOR
    return next(
        (role for role, pattern in _COMMAND_PATTERNS.items() if pattern.search(text)), Role.VIEWER
    )


def can_run_commands(identity: Identity, text: str, project: str = "") -> bool:
    """Checks whether a caller may run the commands in ``text``.

    If ``project`` is empty, a sufficient role in any project is enough.
    """
    role = required_role_for_hint(text)
    if role is Role.OPERATOR:
        return identity.may(role, ALL_PROJECTS)
    return role is Role.VIEWER or (
        identity.may(role, project) if project else identity.has_role_in_any_project(role)
    )


def adapt_hint_to_role(identity: Identity, hint: str, project: str = "") -> str:
    """Rewrites an error hint to match the caller's permissions in ``project``.

    If a suggested command requires a higher role, the hint tells the caller to ask someone with
    that role. Operator-only steps are removed; other steps remain so they can be passed on.
    """
    if can_run_commands(identity, hint, project):
        return hint
    sentences = _SENTENCE_END.split(hint)
    member_steps = [
        sentence for sentence in sentences if required_role_for_hint(sentence) is not Role.OPERATOR
    ]
    text = " ".join(member_steps)
    if not can_run_commands(identity, text, project):
        role_phrase = "an owner" if required_role_for_hint(text) is Role.OWNER else "a developer"
        text = f"Ask {role_phrase} of the project to do this. {text}"
    return text if member_steps == sentences else f"{ASK_OPERATOR_HINT} {text}".strip()
