"""Training sets."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Any

from tondo.app import operations
from tondo.app.client.arguments import (
    Moment,
    time_text,
)
from tondo.app.client.results import Listing, Result
from tondo.app.errors import BadInput
from tondo.app.surface.installation.features import Features


class Sets(Features):
    """Training sets."""

    def sets(self) -> Listing:
        """Every training set, newest first."""
        return Listing(self._do(operations.lake.list_sets))

    def training_set(self, id: str) -> Result:
        """What a training set was made from, and where it is."""
        return Result(self._do(operations.lake.show_set, id=id))

    def make_set(
        self,
        rows: Any,
        features: str | Iterable[str],
        *,
        splits: Mapping[str, tuple[Moment | None, Moment | None]] | None = None,
        shares: Mapping[str, float] | None = None,
        **options: Any,
    ) -> Result:
        """Joins rows as ``write_join`` does into a stored training set; returns its record.

        ``splits`` maps names to periods ``(from, until)``, ``shares`` to percentages of entities.
        """
        if splits is not None and not (
            isinstance(splits, Mapping) and all(map(_is_period, splits.values()))
        ):
            hint = "Write splits={'train': (None, moment), 'test': (moment, None)}."
            raise BadInput(f"splits={splits!r} does not map names to periods", hint)
        periods = {
            name: f"{time_text(start) or ''}..{time_text(end) or ''}"
            for name, (start, end) in (splits or {}).items()
        }
        request = self._rows(features, **options) | {"splits": periods, "shares": shares or {}}
        return Result(
            self._work(operations.data.create_set, "join", files={"rows": rows}, request=request)
        )

    def rebuild_set(self, id: str, out: str | Path = "") -> Result:
        """Rebuilds a training set, into a file if one is given, and compares it with the original.

        The ``answer`` is ``bit-equal``, ``erased``, ``gone`` or ``different``.
        """
        return Result(self._work(operations.data.rebuild_set, "rebuild", out=out, id=id))


def _is_period(period: object) -> bool:
    return isinstance(period, Collection) and not isinstance(period, str) and len(period) == 2
