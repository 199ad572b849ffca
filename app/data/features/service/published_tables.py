"""Publishes the lake's tables to an external catalog, so that other tools can query them."""

from __future__ import annotations

from tondo.app.data.features.results.lake import PublishedTable
from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform


class ExternalCatalogSync:
    """Updates the external catalog configured in ``lake.catalog``."""

    def __init__(self, platform: Platform) -> None:
        if not platform.settings.lake.catalog:
            hint = "Set lake.catalog to the name of a catalog in .pyiceberg.yaml."
            raise BadInput("no catalog is configured for publishing tables", hint)
        self._publisher, self._platform = platform.table_publisher(), platform
        self.has_run = False
        """Whether the last update completed, so that ``problem`` is current."""

    def update(self) -> list[PublishedTable]:
        """Publishes the tables that changed since the last call, and returns a result for each.

        A failed table has a ``problem`` and a ``hint``, and is retried on the next call.
        """
        try:
            self._platform.require_primary()
            updated_tables, errors = self._publisher.run(), self._publisher.problems.copy()
        except Exception:
            self.has_run = False
            raise
        self.has_run = True
        return [
            {
                "table": name,
                "name": self._publisher.name(name),
                "problem": errors[name].what if name in errors else "",
                "hint": errors[name].hint if name in errors else "",
            }
            for name in sorted({*updated_tables, *errors})
        ]

    def problem(self) -> str:
        """Summarizes the last update's errors, or returns an empty string."""
        messages = [error.what for error in self._publisher.problems.copy().values()]
        suffix = f" (and {len(messages) - 1} more)" if len(messages) > 1 else ""
        return messages[0] + suffix if messages else ""
