"""Operations that read and verify the audit log."""

from __future__ import annotations

from typing import Annotated

from tondo.app.access.roles import Identity, Role
from tondo.app.control.service import KEY_KIND
from tondo.app.governance.audit.results import AuditLogEntry, AuditLogVerification
from tondo.app.governance.audit.service.log import list_changes as decisions
from tondo.app.governance.audit.service.log import list_reads, verify_logs
from tondo.app.governance.audit.service.visibility import visible_entries, visible_reads
from tondo.app.governance.keys import default_project
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_audit import collect_gateway_audit
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.fields import (
    Accepts,
    Address,
    Option,
    doc,
)
from tondo.genai_gateway.records import chain as gateway_chain

Subject = Annotated[
    Address,
    doc("Only this `KIND`, `KIND/NAME`, `FAMILY`, `FAMILY:VERSION` or `FAMILY@ALIAS`."),
    Option(metavar="SUBJECT"),
]
Actor = Annotated[str, doc("Only the entries of this user.")]
Since = Annotated[
    str,
    Accepts("since", "datetime | DurationLike"),
    doc("A start time, or a duration such as `7d` for the last week."),
    Option(metavar="TIME"),
]


@operation("GET", "/audit", Role.VIEWER, Scope.CHOSEN, python="audit(of, actor, since)")
def audit(
    platform: Platform, who: Identity, of: Subject = "", actor: Actor = "", since: Since = ""
) -> list[AuditLogEntry]:
    """Lists changes to resources and model versions, oldest first.

    Members see only the entries for their projects.
    """
    kind, _, name = of.partition("/")
    project = default_project(who)
    if project and name and "/" not in name and kind.lower().removesuffix("s") == KEY_KIND.lower():
        of = f"{KEY_KIND}/{project}/{name}"
    return visible_entries(platform, who, decisions(platform, of, actor, since))


@operation("GET", "/audit/reads", Role.VIEWER, Scope.CHOSEN, python="audit_reads(of, actor, since)")
def audit_reads(
    platform: Platform, who: Identity, of: Subject = "", actor: Actor = "", since: Since = ""
) -> list[AuditLogEntry]:
    """Lists who joined, looked up, exported or downloaded which data, oldest first.

    Owners see the reads of their projects' data, and other members see none.
    """
    return visible_reads(platform, who, list_reads(platform, of, actor, since))


@operation("GET", "/audit/verification", Role.OPERATOR, python="verify_audit()")
def verify_audit(platform: Platform) -> list[AuditLogVerification]:
    """Checks every audit log for tampering. ``problem`` is empty for an intact log."""
    return _verify_all_logs(platform)


def _verify_all_logs(platform: Platform) -> list[AuditLogVerification]:
    """Verifies every audit log, including the gateway's."""
    collect_gateway_audit(platform)
    rows = verify_logs(platform)
    for path in sorted(LlmHome.of(platform).audit.glob("*.jsonl")):
        verdict = gateway_chain.verify_audit(path)
        problem = (
            "" if verdict.is_intact else f"the audit log was changed at line {verdict.broken_at}"
        )
        rows.append(
            {
                "log": f"llm/{path.name}",
                "entries": verdict.records,
                "since": None,
                "problem": problem,
            }
        )
    return rows
