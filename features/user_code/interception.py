"""Lets a stream or a check decide how the Python functions in its expressions are computed."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING

from tondo.features.user_code.specs import FunctionSpec
from tondo.features.values.dtypes import DType

if TYPE_CHECKING:
    import pyarrow as pa

    from tondo.features.user_code.messages import ColumnResults

Interceptor = Callable[[FunctionSpec, tuple[DType, ...], "Sequence[pa.Array]"], "ColumnResults"]
"""Returns a function's results for columns of arguments, like ``compute_columns``."""
INTERCEPTOR: ContextVar[Interceptor | None] = ContextVar("interceptor", default=None)
SPOT_CHECKS = ContextVar("spot_checks", default=True)
"""False inside ``intercepted``: a stream must keep running, and a check reports mismatches."""


@contextmanager
def intercepted(interceptor: Interceptor | None) -> Iterator[None]:
    """Passes this thread's calls to ``interceptor``, or makes them as usual if it is None."""
    token, checks_token = INTERCEPTOR.set(interceptor), SPOT_CHECKS.set(False)
    try:
        yield
    finally:
        SPOT_CHECKS.reset(checks_token)
        INTERCEPTOR.reset(token)
