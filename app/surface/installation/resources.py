"""Resources, the lake and people."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from pathlib import Path
from typing import Any

from tondo.app import operations
from tondo.app.client.arguments import Length, length_text, since_text
from tondo.app.client.calls import Calls, with_warnings
from tondo.app.client.results import Listing, Result, has_notes
from tondo.app.terminal.output import note

_PAGE = 10_000
"""As many rows as an operation returns at most."""


class Resources(Calls):
    """Resources, the lake and people."""

    def resources(self, kind: str) -> Listing:
        """The resources of a kind in their YAML form, with their status."""
        rows: list[dict[str, Any]] = []
        while True:
            last = str(rows[-1]["metadata"]["name"]) if rows else ""
            page = self._do(operations.resources.list_resources, kind=kind, after=last, limit=_PAGE)
            rows += page
            if len(page) < _PAGE:
                return Listing(rows)

    def resource(self, kind: str, name: str) -> Result:
        """A resource with its status and its history (``events``)."""
        return Result(self._do(operations.resources.show, kind=kind, name=name))

    def plan(self, *paths: str | Path) -> Result:
        """What applying project directories or files would change."""
        wanted, warnings = self._load_with_warnings(paths)
        return Result(with_warnings(self._do(operations.resources.plan, wanted=wanted), warnings))

    def diff(self, *paths: str | Path) -> Result:
        """What applying them would change, field by field."""
        wanted, warnings = self._load_with_warnings(paths)
        return Result(with_warnings(self._do(operations.resources.diff, wanted=wanted), warnings))

    def undo(
        self,
        kind: str,
        name: str,
        to: int | None = None,
        reason: str = "",
        *,
        dry_run: bool = False,
    ) -> Result:
        """Brings back the spec of generation ``to``, by default the one before the current.

        With ``dry_run``, it only shows what would change.
        """
        request = {"to": to, "reason": reason, "dryRun": dry_run}
        return Result(self._do(operations.resources.undo, kind=kind, name=name, request=request))

    def delete(self, kind: str, name: str) -> None:
        """Removes a resource from the catalog. Raises NotFound if there is none."""
        deleted = Result(self._do(operations.resources.delete, kind=kind, name=name))
        for warning in deleted.get("warnings", ()) if has_notes.get() else ():
            note(f"warning: {warning}")

    def tables(self) -> Listing:
        """The tables of the lake, with their sizes and snapshots."""
        return Listing(self._do(operations.lake.list_tables))

    def table_history(self, table: str) -> Listing:
        """The snapshots of a table, the newest first."""
        return Listing(self._do(operations.lake.table_history, table=table))

    def maintain(
        self, table: str | None = None, *, dry_run: bool = False, project: str | Path | None = None
    ) -> Listing:
        """Merges small files of one or all tables, and expires old snapshots."""
        request = {"table": table, "dryRun": dry_run, "definitions": self._definitions(project)}
        return Listing(self._work(operations.lake.maintain, "maintain", request=request))

    def publish(self) -> Listing:
        """Updates the tables in the company's catalog; each that cannot be has a ``problem``."""
        return Listing(self._work(operations.lake.publish, "publish"))

    def audit(self, of: str = "", actor: str = "", since: datetime | Length = "") -> Listing:
        """Who changed which resource or model version; ``since`` is a time, or ``7d`` for a week.

        ``of`` is a kind, ``Kind/name``, a model family, ``family:version`` or ``family@alias``.
        """
        return Listing(
            self._do(operations.people.audit, of=of, actor=actor, since=since_text(since))
        )

    def verify_audit(self) -> Listing:
        """Checks every audit log; ``problem`` is empty if one is intact."""
        return Listing(self._do(operations.people.verify_audit))

    def keys(self) -> Listing:
        """The active API keys, without their texts."""
        return Listing(self._do(operations.people.list_keys))

    def create_key(
        self,
        name: str,
        *,
        role: str = "",
        projects: Iterable[str] = (),
        only: Iterable[str] = (),
        length: Length | None = None,
    ) -> str:
        """Makes an API key, valid for a time such as ``90d``; its text is shown only once."""
        about = {"role": role, "projects": [*projects], "only": [*only], "for": length_text(length)}
        created = Result(self._do(operations.people.create_key, request={"name": name, **about}))
        for remark in created.get("remarks", ()) if has_notes.get() else ():
            note(f"warning: {remark}")  # the command gets only the key
        return str(created["key"])

    def revoke_key(self, name: str) -> None:
        """Revokes an API key, which takes effect within a second."""
        self._do(operations.people.revoke_key, key=name)
