"""The Python API for derived tables."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.calls import OperationClient
from tondo.app.client.display import Listing, as_result
from tondo.app.client.lazy_operations import lazy_operations

if TYPE_CHECKING:
    from tondo.app.derived import operations
    from tondo.app.derived.results import DeriveResult, RepairedView
else:
    operations = lazy_operations("tondo.app.derived.operations")


class DerivedTableMethods(OperationClient):
    """Derived table methods shared by ``Store`` and ``Remote``."""

    def derive(self, source: str, *, full: bool = False, skip_check: bool = False) -> DeriveResult:
        """Brings a derived table up to date, after any derived tables that it reads.

        Raises BadInput, and publishes nothing, if the rows depend on data from their future.

        Args:
            source: The name of an applied source with ``derived=``.
            full: Recompute every row of this table, even if its inputs have not changed.
            skip_check: Publish this table's rows without the leak check. This is audited, and
                joins warn about it until the table is derived with the check.
        """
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
