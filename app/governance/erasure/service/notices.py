"""Notifies projects of a cross-project erasure with a history event and an alert."""

from __future__ import annotations

import zlib

from tondo.app.control.client import control
from tondo.app.governance.erasure.service.scope import ErasureScope
from tondo.app.installation.current_user import whoami
from tondo.app.monitoring.alerts import Alert, AlertStore


def notify_projects(scope: ErasureScope, erasure_id: str) -> None:
    """Sends each affected project one notification per erasure ID. The key is never included."""
    if not scope.crosses_projects:
        return
    platform, actor = scope.platform, whoami()
    count = len(scope.subject.keys)
    quantity = "one" if count == 1 else f"{count:,} keys of"
    description = f"erasure {erasure_id} of {quantity} {scope.subject.entity.name}"
    for project in sorted(scope.inventory.current_projects.intersection(scope.projects)):
        with platform.catalog() as catalog:
            events = catalog.events("Project", project)
        if all(event.data.get("order") != description for event in events):
            note = {"kind": "Project", "name": project, "action": "order", "what": description}
            with control(platform, "tondo features erase") as commands:
                commands.ask("note", {**note, "actor": actor})
        alert = Alert(
            f"Project/{project}",
            "erasure",
            f"{actor} started {description}; data in this project is affected",
            f"Run: tondo describe Project/{project}",
            version=zlib.crc32(erasure_id.encode()),  # alerts are deduplicated by version
        )
        has_receiver = platform.settings.alerts.has_receiver
        AlertStore(platform.home.alerts).tell(alert, platform.clock.now(), deliver=has_receiver)
