"""Best-case baseline: plain uvicorn and ONNX Runtime. Requests supply the features.

python -m tondo.examples.bench.arms.bare MODEL.onnx PORT
"""

from __future__ import annotations

import sys
from typing import Any

import numpy as np
import onnxruntime as ort
import orjson
import uvicorn


def bare_app(model: str) -> Any:
    """Returns an ASGI app that scores one or more rows posted as ``{"features": [...]}``."""
    options = ort.SessionOptions()
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    session = ort.InferenceSession(model, options, providers=["CPUExecutionProvider"])
    names = session.get_inputs()[0].name, session.get_outputs()[-1].name

    async def app(scope: Any, receive: Any, send: Any) -> None:
        body, is_complete = b"", False
        while not is_complete:  # large requests arrive in parts
            message = await receive()
            body, is_complete = body + message["body"], not message.get("more_body", False)
        rows = np.array(orjson.loads(body)["features"], dtype=np.float32, ndmin=2)
        scores = session.run([names[1]], {names[0]: rows})[0]
        output = orjson.dumps({"predictions": scores.reshape(len(rows), -1)[:, -1].tolist()})
        headers = [(b"content-type", b"application/json"), (b"content-length", b"%d" % len(output))]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        await send({"type": "http.response.body", "body": output})

    return app


if __name__ == "__main__":
    uvicorn.run(
        bare_app(sys.argv[1]),
        host="127.0.0.1",
        port=int(sys.argv[2]),
        lifespan="off",
        access_log=False,
        log_level="warning",
    )
