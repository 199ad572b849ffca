"""The Python API for derived tables."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.display import Listing, as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.client.objects import ObjectClient

if TYPE_CHECKING:
    from tondo.app.derived import operations
    from tondo.app.derived.results import DeriveResult, RepairedView
    from tondo.features.definitions.sources import Source
else:
    operations = lazy_operations("tondo.app.derived.operations")


class DerivedTableMethods(ObjectClient):
    """Derived table methods shared by ``Store`` and ``Remote``."""

    def derive(
        self, source: str | Source, *, full: bool = False, skip_check: bool = False
    ) -> DeriveResult:
        """Brings a derived table up to date, after any derived tables that it reads.

        Raises BadInput, and publishes nothing, if the rows depend on data from their future.

        Args:
            source: A source with ``derived=``, which is applied if it is new, or its name.
            full: Recompute every row of this table, even if its inputs have not changed.
            skip_check: Publish this table's rows without the leak check. This is audited, and
                joins warn about it until the table is derived with the check.
        """
        source = self._applied_name(source, create=True)
        request = {"full": full, "skip_check": skip_check}
        result = self._run_long_operation(
            operations.derive, f"derive {source}", source=source, request=request
        )
        return as_result(result)

    def repair(self) -> Listing[RepairedView]:
        """Loads the online views again that a restore, an undo or a loss of data has left wrong.

        A running platform does this by itself.
        """
        return Listing(self._run_long_operation(operations.repair, "repair"))
