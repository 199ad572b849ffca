"""Canvas, the public API for defining models in a project's ``model.py``."""

from __future__ import annotations

from tondo.features.system.lazy import lazy_exports
from tondo.features.system.telemetry import disable_telemetry

if __name__ == "training":  # in a checkout, this would load every module twice
    raise ModuleNotFoundError("import tondo.training instead of training", name=__name__)

disable_telemetry()  # before any module here imports ONNX Runtime or Hugging Face's client

TYPE_CHECKING = False
if TYPE_CHECKING:
    from tondo.features.authoring import Label
    from tondo.features.offline.training_set import TrainingSet, load_training_set
    from tondo.training.canvas import CanvasModel, Gates, Resources, Spine
    from tondo.training.definition.candidates import Candidates, Nearest
    from tondo.training.definition.encodings import Bytes, Image, Tokens
    from tondo.training.definition.metrics import Metric
    from tondo.training.definition.naive_rules import NaiveRules
    from tondo.training.splits import RandomSplit, RollingSplit, TimeSplit
    from tondo.training.trainers.own_code import custom_model
    from tondo.training.trainers.sklearn import fit_sklearn

__all__ = [
    "Bytes",
    "Candidates",
    "CanvasModel",
    "Gates",
    "Image",
    "Label",
    "Metric",
    "NaiveRules",
    "Nearest",
    "RandomSplit",
    "Resources",
    "RollingSplit",
    "Spine",
    "TimeSplit",
    "Tokens",
    "TrainingSet",
    "custom_model",
    "fit_sklearn",
    "load_training_set",
]

if not TYPE_CHECKING:  # with __getattr__, a type checker would accept any name
    __getattr__, __dir__ = lazy_exports(__name__)
