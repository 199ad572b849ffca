"""Validates a model's hyperparameters before any data is read."""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from importlib.util import find_spec
from typing import Any

import orjson

from tondo.features.errors import BadInput, DamagedData, Unfinished
from tondo.training.caching.cache import StepCache
from tondo.training.caching.keys import digest_with_environment
from tondo.training.canvas import CanvasModel
from tondo.training.language.settings import language_settings
from tondo.training.package.child import run_in_subprocess, with_retries
from tondo.training.trainers.settings import (
    NETWORK_DEFAULTS,
    parameters_at_round,
    resolve_module_settings,
    resolve_network_settings,
)

_TREE_FRAMEWORKS = ("xgboost", "lightgbm")
"""The frameworks that can validate their own parameters."""


def check_parameters(model: CanvasModel, cache: StepCache | None = None) -> None:
    """Raises BadInput for an unknown framework parameter or an invalid value.

    If the library is installed, it validates the parameters in a child process, because importing
    it here would take seconds. ``cache`` caches successful checks. Models with a custom
    ``train`` step are skipped, since it may interpret parameters differently.
    """
    if model.train is not None:
        return
    if model.framework == "language":
        language_settings(model.family, model.parameters)
    if model.module is not None:
        resolve_module_settings(model.family, model.module, model.parameters)
    elif model.framework in NETWORK_DEFAULTS:
        _check_towers(
            model, resolve_network_settings(model.family, model.framework, model.parameters)
        )
    if model.framework not in _TREE_FRAMEWORKS or not model.parameters:
        return
    if find_spec(model.framework) is None:  # applying a project must not require extras
        return
    final_parameters = {
        **parameters_at_round(model.parameters, model.rounds),
        "objective": model.objective,
    }
    parameters = orjson.dumps(final_parameters, default=str).decode()
    key = digest_with_environment("parameters", model.framework, parameters)
    if cache is not None and key in cache:
        return
    if problem := _find_parameter_error(model.framework, parameters):
        raise BadInput(f"{model.family}: {problem.what}", problem.hint)
    if cache is not None:
        cache.put(key, True)


def _check_towers(model: CanvasModel, settings: Mapping[str, Any]) -> None:
    """Raises BadInput for an invalid use of the two-tower parameters."""
    kinds = ("probability", "ranking", "retrieval")
    if settings.get("items") and model.answer_kind not in kinds:
        raise BadInput(
            f"{model.family}: a two-tower model cannot predict {model.answer_kind}",
            f"Choose {', '.join(kinds)}, or remove the items parameter.",
        )
    if "vector" in model.parameters and not settings.get("items"):
        raise BadInput(
            f"{model.family}: the vector parameter requires a two-tower model",
            "List the item's views: parameters={'items': ['product']}.",
        )


@lru_cache(maxsize=1024)
def _find_parameter_error(framework: str, parameters: str) -> DamagedData | None:
    entry_point = f"tondo.training.trainers.{framework}:try_parameters"
    try:
        with_retries(lambda: run_in_subprocess(entry_point, parameters))
    except Unfinished as error:  # raised, so that it is not cached
        raise Unfinished(f"the parameters could not be checked: {error.what}", error.hint) from None
    except DamagedData as error:
        return error.with_traceback(None)
    return None
