"""Splits a model's traffic between its versions with a sticky hash.

A unit, such as a customer, always gets the same version. Its hash depends only on the salt and its
own values, so increasing an arm's traffic only adds units.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from hashlib import blake2b
from typing import Any

import orjson

CURRENT_ARM = "champion"
"""The arm that serves all requests not assigned to another arm."""
SHADOW = "shadow"
"""The arm that scores requests without its predictions being returned."""
CANARY = "canary"
"""The arm that serves a growing fraction of units."""
_HASH_RANGE = 1 << 64


@dataclass(frozen=True, slots=True)
class Split:
    """A traffic split between a model's current version and its other arms.

    ``shares`` maps each arm to its fraction of units; the current version serves the rest. If
    ``shadowed`` is set, the ``shadow`` arm also scores a sample of requests. ``by`` lists the
    entity keys and request fields that identify a unit (default: all entity keys). Responses slower
    than ``late_us`` count as late. Statistics are reset when ``stage`` changes.

    If ``arm_salt`` is set, ``salt`` selects the participating units and ``arm_salt`` assigns them
    to arms, so consecutive experiments are independent. Arms then serve only single-unit requests:
    multi-unit requests would rarely land in a small arm, which would bias comparisons.
    """

    model: str
    salt: str
    stage: str = ""
    shares: Mapping[str, float] = field(default_factory=dict)
    shadowed: bool = False
    by: tuple[str, ...] = ()
    late_us: int = 0
    arm_salt: str = ""

    def data(self) -> dict[str, Any]:
        """Converts the split to JSON data."""
        return asdict(self)

    @classmethod
    def from_data(cls, data: Mapping[str, Any]) -> Split:
        """Builds a split from its JSON data."""
        return cls(**{**data, "by": tuple(data["by"])})


def serving_name(model: str, arm: str) -> str:
    """Returns the internal name under which replicas serve a model's arm."""
    return model if arm == CURRENT_ARM else f"{model}@{arm}"


def strip_arm_suffix(name: str) -> str:
    """Returns the model name without its ``@arm`` suffix."""
    return name.rpartition("@")[0] or name


class Assignment:
    """Assigns requests to the arms of a split."""

    def __init__(self, split: Split) -> None:
        self._key_columns = split.by
        self._key = _derive_hash_key(split.salt)
        self._arm_key = _derive_hash_key(split.arm_salt) if split.arm_salt else None
        self._bounds: list[tuple[int, str]] = []
        total = 0.0
        for arm, share in split.shares.items():
            total += share
            self._bounds.append((round(total * _HASH_RANGE), arm))
        # Units before the first arm belong to the current version.
        self._start = self._bounds[0][0] if CURRENT_ARM in split.shares else 0

    def assign_arm(self, rows: Sequence[Mapping[str, object]], keys: Sequence[str]) -> str:
        """Returns the arm for a request, given its rows and the entity key names.

        A request whose units belong to several arms goes to the current version, so no unit is
        exposed to a new version that it was not assigned to.
        """
        if not self._bounds or not rows:
            return CURRENT_ARM
        key_columns = self._key_columns or keys
        unit = _encode_unit(rows[0], key_columns)
        arm = self._arm_for_unit(unit)
        if arm == CURRENT_ARM:
            return CURRENT_ARM
        other_units = {_encode_unit(row, key_columns) for row in rows[1:]} - {unit}
        if self._arm_key is not None:
            return CURRENT_ARM if other_units else arm
        return (
            arm if all(self._arm_for_unit(other) == arm for other in other_units) else CURRENT_ARM
        )

    def _arm_for_unit(self, unit: bytes) -> str:
        position, end = _hash_unit(unit, self._key), self._bounds[-1][0]
        if self._arm_key is not None and self._start <= position < end:
            offset = _hash_unit(unit, self._arm_key) * (end - self._start) // _HASH_RANGE
            position = self._start + offset
        return next((arm for bound, arm in self._bounds if position < bound), CURRENT_ARM)


def _derive_hash_key(salt: str) -> bytes:
    return blake2b(salt.encode(), digest_size=16).digest()


def _encode_unit(row: Mapping[str, object], key_columns: Sequence[str]) -> bytes:
    values = [row.get(name) for name in key_columns]
    if all(value is None for value in values):
        values = list(row.values())  # unknown units are not all the same one
    return orjson.dumps(values, default=str)


def _hash_unit(unit: bytes, key: bytes) -> int:
    return int.from_bytes(blake2b(unit, digest_size=8, key=key).digest())
