"""What a training run is given."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import pyarrow as pa

from tondo.features.definitions.plan import ServicePlan
from tondo.features.findings import Finding
from tondo.training.candidates.run_candidates import RunCandidates
from tondo.training.dataset import TrainingFrame
from tondo.training.gates.comparison import FeatureJoiner
from tondo.training.gates.learned_rows import SeenRows
from tondo.training.gates.objections import Objections
from tondo.training.package import Package
from tondo.training.provenance import CodeState
from tondo.training.stepping import CacheContext


@dataclass(frozen=True, slots=True, eq=False)
class RunInputs:
    """The data, code and champion that a training run uses.

    Attributes:
        frames: The training frames by feature service.
        plans: The service plans for baselines that reuse another service's frame.
        parents: The versions that the new version is derived from.
        caching: The step cache settings, or None to run every step.
        join: Computes the champion's original features if their definitions have changed.
    """

    run_id: str
    frames: Mapping[str, TrainingFrame]
    folder: Path
    code: CodeState
    plans: Mapping[str, ServicePlan] = field(default_factory=dict)
    champion: Package | None = None
    parents: tuple[int, ...] = ()
    caching: CacheContext | None = None
    join: FeatureJoiner | None = None
    champion_learned: SeenRows | None = None
    """The rows that the champion was trained on, which the comparison excludes."""
    most_lost: float = math.inf
    """The maximum relative regression from the champion, regardless of the model's gates."""
    champion_recorded: Mapping[str, float | None] = field(default_factory=dict)
    """The champion's metrics on its own test rows."""
    label: str = ""
    """The label definition to store with the version."""
    label_change: str = ""
    """A description of any label change. If set, the champion comparison is skipped."""
    segment_plan: ServicePlan | None = None
    """The features that segments read from outside the model's service."""
    labeled_rows: pa.Table | None = None
    """All rows of the spine with the time at which they became known, for the naive rules."""
    recommender: RunCandidates | None = None
    objections: Objections = field(default_factory=Objections)
    findings: Sequence[Finding] = ()
    """What is known about the rows and features before the training."""
    leaks: Sequence[Finding] = ()
    """The leaks that the definitions prove for the service, whose model may not use them all."""
