"""A replica's desired state, as sent by the control loop.

The state is saved with a checksum, so a replica can restart without the control loop.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, fields
from functools import lru_cache
from pathlib import Path
from typing import Any

import orjson

from tondo.features.errors import DamagedData
from tondo.features.system.files import atomic_write, unique_temp_path
from tondo.serving.arms.split import CURRENT_ARM, Split
from tondo.serving.inputs.policy import ServingPolicy

_MEMORY_PER_BYTE = 3
"""The ratio of a loaded model's memory to its package size (measured: 2.3 to 2.9)."""
_DIGEST_BYTES = len('{"digest":"') + 64
"""A state's file starts with its digest."""


@dataclass(frozen=True, slots=True)
class DesiredModel:
    """A model version that a replica should serve.

    If ``path`` is empty, the package is fetched by digest. ``bytes`` is the memory usage, or 0 if
    unknown. ``tier`` is the priority, from 1 (highest) to 4. ``arm`` is the version's role in a
    traffic split. Models with the same ``key`` share one copy in memory.
    """

    name: str
    version: int
    path: str
    digest: str
    arm: str = CURRENT_ARM
    bytes: int = 0
    tier: int = 3
    key: str = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "key", f"{self.digest}:{self.version}")

    def data(self) -> dict[str, Any]:
        """Converts the model to JSON data."""
        return {f.name: getattr(self, f.name) for f in fields(self) if f.init}


@dataclass(frozen=True, slots=True)
class DesiredState:
    """Everything that a replica should serve. A newer state has a higher ``generation``.

    ``services`` contains the serialized plans of feature services that are served without a model.
    Models without a policy use the default policy. Each arm in ``splits`` is listed as a separate
    model. ``projects`` maps each ``models/NAME``, ``features/NAME`` and ``sources/NAME`` to its
    project.
    """

    models: tuple[DesiredModel, ...] = ()
    services: tuple[dict[str, Any], ...] = ()
    generation: int = 0
    policies: tuple[ServingPolicy, ...] = ()
    splits: tuple[Split, ...] = ()
    projects: Mapping[str, str] = field(default_factory=dict)

    @property
    def has_important_model(self) -> bool:
        """Whether any model is in tier 1 or 2, and so must survive the loss of a replica."""
        return any(model.tier <= 2 for model in self.models)

    def data(self) -> dict[str, Any]:
        """Converts the state to JSON data."""
        return {
            "models": [model.data() for model in self.models],
            "services": list(self.services),
            "generation": self.generation,
            "policies": [policy.data() for policy in self.policies],
            "splits": [split.data() for split in self.splits],
            "projects": dict(self.projects),
        }

    @classmethod
    def of(cls, data: dict[str, Any]) -> DesiredState:
        """Builds a state from its JSON data."""
        return cls(
            models=tuple(DesiredModel(**model) for model in data["models"]),
            services=tuple(data["services"]),
            generation=data["generation"],
            # States that old versions of Tondo wrote have no policies, splits and projects.
            policies=tuple(ServingPolicy(**policy) for policy in data.get("policies", ())),
            splits=tuple(Split.from_data(split) for split in data.get("splits", ())),
            projects=data.get("projects", {}),
        )


def with_dependencies(names: Iterable[str], policies: Mapping[str, ServingPolicy]) -> set[str]:
    """Returns the names of these models, their fallbacks, and the parts of chains."""
    found, remaining = set[str](), list(names)
    while remaining:
        if (name := remaining.pop()) not in found:
            found.add(name)
            if (policy := policies.get(name)) is not None:
                remaining += filter(None, [policy.fallback])
                remaining += [part["model"] for part in (policy.chain or {}).get("parts", ())]
    return found


def estimated_bytes(package_bytes: int) -> int:
    """Estimates a model's memory usage from its package size."""
    return max(package_bytes * _MEMORY_PER_BYTE, 1)


def save_state(path: Path, state: DesiredState) -> None:
    """Writes the state durably and atomically."""
    data = state.data()
    path.parent.mkdir(parents=True, exist_ok=True)
    with atomic_write(path, unique_temp_path(path), sync=True) as temp_path:
        temp_path.write_bytes(orjson.dumps({"digest": _compute_digest(data), "state": data}))


def load_state(path: Path) -> DesiredState | None:
    """Loads the saved state, or returns None if missing. Raises DamagedData if corrupt."""
    try:
        with path.open("rb") as file:
            return _read_state(path, (file.read(_DIGEST_BYTES), path.stat().st_mtime_ns))
    except FileNotFoundError:
        return None


@lru_cache(maxsize=1)  # a state has every service's plan, and the control loop reads it each step
def _read_state(path: Path, signature: tuple[bytes, int]) -> DesiredState:
    content = path.read_bytes()
    try:
        file = orjson.loads(content)
        if file["digest"] == _compute_digest(file["state"]):
            return DesiredState.of(file["state"])
    except ValueError, KeyError, TypeError:
        pass
    raise DamagedData(
        f"{path} is damaged",
        "Delete the file. It is recreated on the control loop's next update.",
    )


def _compute_digest(data: dict[str, Any]) -> str:
    return hashlib.sha256(orjson.dumps(data, option=orjson.OPT_SORT_KEYS)).hexdigest()


class NotLoaded(Exception):
    """The model is served but not in memory; ``Predictor.having`` loads it."""

    def __init__(self, desired: DesiredModel) -> None:
        super().__init__(f"model {desired.name!r} is not in memory")
        self.desired = desired


class NeedsThread(NotLoaded):
    """The model runs in another process, so it must be called from a worker thread."""
