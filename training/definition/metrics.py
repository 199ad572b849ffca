"""The ``Metric`` definition, and the direction in which any metric improves."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass, replace
from typing import Any, Literal, NoReturn

from tondo.features.errors import DefinitionError
from tondo.training.definition.argument_types import check_fields
from tondo.training.definition.metric_names import is_built_in, is_rising

Direction = Literal["higher", "lower"]
WEIGHT_ARGUMENT = "sample_weight"
_NAME_PATTERN = re.compile(r"[a-z][a-z0-9_]{0,63}")


@dataclass(frozen=True, slots=True)
class Metric:
    """A metric of your own, for ``CanvasModel(metric=…)`` or ``metrics=``.

    For example: ``Metric("late_cost", per_row=cost, better="lower")``. The function takes the
    labels and the predictions of many rows, as NumPy arrays. With several outputs, these have a
    column for each. With classes, it takes the labels' names and a dict of probabilities by name.

    Args:
        name: The name under which its values are recorded, in lower case.
        better: Whether ``"higher"`` or ``"lower"`` values are better.
        per_row: A function that returns a number for each row, or for each row and output. The
            metric is their mean, weighted by ``Spine(weight=…)``.
        compute: Instead of ``per_row``, a function that returns the metric, or None if it is
            undefined for these rows. It receives any weights as ``sample_weight=``.
    """

    name: str
    _: KW_ONLY
    better: Direction
    per_row: Callable[..., Any] | None = None
    compute: Callable[..., Any] | None = None

    def __post_init__(self) -> None:
        check_fields(self, better=Any)
        if not _NAME_PATTERN.fullmatch(self.name):
            raise DefinitionError(
                f"{self.name!r} is not a valid metric name",
                "Use up to 64 lower-case letters, digits and _, and start with a letter.",
            )
        if is_built_in(self.name):
            raise DefinitionError(
                f"{self.name} is the name of a built-in metric",
                f'Choose another name, such as "my_{self.name}".',
            )
        if self.better not in ("higher", "lower"):
            raise DefinitionError(
                f"metric {self.name}: better cannot be {self.better!r}",
                'Pass better="higher" or better="lower".',
            )
        if (self.per_row is None) == (self.compute is None):
            raise DefinitionError(
                f"metric {self.name} needs exactly one of per_row= and compute=",
                "Pass per_row= if the metric is the mean of a number for each row.",
            )

    def __str__(self) -> str:
        return self.name

    @property
    def form(self) -> str:
        """The name of the field that has the function: ``per_row`` or ``compute``."""
        return "compute" if self.per_row is None else "per_row"

    @property
    def function(self) -> Callable[..., Any]:
        """The function of the labels and the predictions."""
        function: Callable[..., Any] = getattr(self, self.form)
        return function

    @property
    def supports_weights(self) -> bool:
        """Whether the metric can be computed for weighted rows."""
        if self.compute is None:
            return True
        try:
            inspect.signature(self.compute).bind_partial(**{WEIGHT_ARGUMENT: None})
        except TypeError, ValueError:
            return False
        return True

    def without_code(self) -> Metric:
        """Returns a copy that can be sent to a process which has not loaded the project."""
        changes: dict[str, Any] = {self.form: not_loaded}
        return replace(self, **changes)


AnyMetric = str | Metric
"""A built-in metric's name, or a metric of the user's. ``str()`` gives the name of either."""


def is_higher_better(metric: AnyMetric) -> bool:
    """Whether a metric improves as it rises. For a recorded name, ask the ``ModelVersion``."""
    return metric.better == "higher" if isinstance(metric, Metric) else is_rising(metric)


def not_loaded(*arguments: Any, **options: Any) -> NoReturn:
    """Stands in for a project's function in a process that has not loaded the project."""
    raise RuntimeError("the project's code is not loaded in this process")
