"""Search spaces: ranges such as ``2..8`` and ``0.01..0.3:log``, and lists of values."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
import yaml

from tondo.features.errors import BadInput
from tondo.features.values.yaml_text import read_yaml_text, unquoted_to_json

_RANGE_PATTERN = re.compile(r"\s*(\S+?)\.\.(\S+?)(?::(\w+))?\s*")
_SYNTAX_HINT = "Use a range like 2..8 or 0.01..0.3:log, or values like hist,approx."
JOB_SETTINGS = ("rounds", "early_stopping", "report_every", "seed")
"""Training settings that are not framework parameters."""
_UNSEARCHABLE_SETTINGS = frozenset(
    {"baselines", "item", "map_keys", "top_k", "train_until", "validate_until", "test_until"}
)


@dataclass(frozen=True, slots=True)
class Range:
    """An inclusive numeric range, limited to integers if both bounds are integers.

    With ``log``, each order of magnitude is equally likely.
    """

    low: float
    high: float
    log: bool = False

    @property
    def is_integer(self) -> bool:
        """Whether this is an integer range."""
        return isinstance(self.low, int) and isinstance(self.high, int)

    def ends(self) -> tuple[Any, ...]:
        """Returns the lower and upper bounds."""
        return self.low, self.high

    def steps(self) -> list[Any]:
        """Returns up to 16 values spaced evenly on the range's scale."""
        make_grid: Any = np.geomspace if self.log else np.linspace
        return list(dict.fromkeys(self.clamp(float(n)) for n in make_grid(self.low, self.high, 16)))

    def draw(self, rng: np.random.Generator) -> Any:
        """Samples a value from the range."""
        padding = 0.5 if self.is_integer else 0.0  # makes the bounds as likely as other integers
        low, high = self.low - padding, self.high + padding
        if self.log:
            sample = math.exp(rng.uniform(math.log(low), math.log(high)))
        else:
            sample = rng.uniform(low, high)
        return self.clamp(sample)

    def clamp(self, value: float) -> Any:
        """Clamps a value to the range, rounding it for an integer range."""
        clamped_value = min(max(value, self.low), self.high)
        return round(clamped_value) if self.is_integer else clamped_value


@dataclass(frozen=True, slots=True)
class Choice:
    """A categorical hyperparameter with a fixed list of candidate values."""

    values: tuple[Any, ...]

    def ends(self) -> tuple[Any, ...]:
        """Returns every candidate value, because a categorical parameter has no bounds."""
        return self.values

    def steps(self) -> list[Any]:
        """Returns the candidate values in declaration order."""
        return list(self.values)

    def draw(self, rng: np.random.Generator) -> Any:
        """Samples a candidate value uniformly at random."""
        return self.values[int(rng.integers(len(self.values)))]


Option = Range | Choice
Space = Mapping[str, Option]


def read_space(settings: Mapping[str, Any]) -> tuple[dict[str, Option], dict[str, str]]:
    """Splits settings into a search space and fixed values, which are returned unparsed.

    Raises BadInput for an invalid or empty range.
    """
    options = {name: _parse_option(name, str(text)) for name, text in settings.items()}
    space = {name: option for name, option in options.items() if option is not None}
    return space, {name: str(text) for name, text in settings.items() if name not in space}


def boundary_settings(space: Space) -> list[dict[str, Any]]:
    """Returns parameter sets that together cover every range bound and categorical value."""
    count = max((len(option.ends()) for option in space.values()), default=0)
    return [
        {name: option.ends()[index % len(option.ends())] for name, option in space.items()}
        for index in range(count)
    ]


def _parse_option(name: str, text: str) -> Option | None:
    if name in _UNSEARCHABLE_SETTINGS:
        return None
    if ".." in text:
        return _parse_range(name, text)
    try:
        values = unquoted_to_json(read_yaml_text(f"[{text}]"))
    except yaml.YAMLError:
        raise BadInput(f"invalid search space {name}={text}", _SYNTAX_HINT) from None
    if name == "refit" and "all" in values and len(values) > 1:
        raise BadInput(
            "refit=all cannot be searched, because it happens after the model is tested",
            "Search refit=true,false, or set refit=all.",
        )
    return Choice(tuple(values)) if len(values) > 1 else None


def _parse_range(name: str, text: str) -> Range:
    match = _RANGE_PATTERN.fullmatch(text)
    low, high = map(_parse_number, match.groups()[:2]) if match else (None, None)
    if match is None or low is None or high is None or match[3] not in (None, "log"):
        raise BadInput(f"{name}={text} is not a range of numbers", _SYNTAX_HINT)
    if name in JOB_SETTINGS and not (isinstance(low, int) and isinstance(high, int)):
        raise BadInput(f"{name}={text} is not an integer range", "Use integers, such as 100..1000.")
    if low >= high:
        raise BadInput(
            f"{name}={text} is an empty range", f"Put the lower bound first. {_SYNTAX_HINT}"
        )
    if match[3] and low <= 0:
        message = f"invalid range {name}={text}: a log scale cannot start at {low}"
        raise BadInput(message, "Use a positive lower bound, or remove :log.")
    return Range(low, high, log=bool(match[3]))


def _parse_number(text: str) -> float | None:
    for kind in (int, float):
        try:
            return number if math.isfinite(number := kind(text)) else None
        except OverflowError, ValueError:
            continue
    return None
