"""A no-op model class for MLServer. Runs in MLServer's environment, without Tondo."""

from __future__ import annotations

from typing import Any

import numpy as np
from mlserver import MLModel
from mlserver.codecs import NumpyCodec
from mlserver.types import InferenceResponse


class Nothing(MLModel):  # type: ignore[misc]
    """A model that always predicts 0.5."""

    async def predict(self, payload: Any) -> Any:
        """Returns 0.5 for each row."""
        rows = payload.inputs[0].shape[0]
        output = NumpyCodec.encode_output("probability", np.full((rows, 1), 0.5))
        return InferenceResponse(model_name=self.name, outputs=[output])
