"""The lake's tables in a catalog of the company, where its other tools find them."""

from __future__ import annotations

from tondo.app.data.results.lake import PublishedTable
from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform


class PublishedTables:
    """Updates the catalog of the setting ``lake.catalog``."""

    def __init__(self, platform: Platform) -> None:
        if not platform.settings.lake.catalog:
            hint = "Set lake.catalog to the name of a catalog in .pyiceberg.yaml."
            raise BadInput("there is no catalog to publish tables in", hint)
        self._publisher = platform.publisher()
        self.has_run = False
        """Whether the last update got far enough for ``problem`` to know."""

    def update(self) -> list[PublishedTable]:
        """Publishes the tables that have changed since the last time, and says what became of each.

        A table that cannot be published has a ``problem`` and a ``hint``, and is tried again the
        next time.
        """
        try:
            updated, problems = self._publisher.run(), self._publisher.problems.copy()
        except Exception:
            self.has_run = False
            raise
        self.has_run = True
        return [
            {
                "table": name,
                "name": self._publisher.name(name),
                "problem": problems[name].what if name in problems else "",
                "hint": problems[name].hint if name in problems else "",
            }
            for name in sorted({*updated, *problems})
        ]

    def problem(self) -> str:
        """Why some tables are not up to date in the catalog; empty if all are."""
        problems = [error.what for error in self._publisher.problems.copy().values()]
        others = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
        return problems[0] + others if problems else ""
