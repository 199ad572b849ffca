"""The GenAI Gateway: a unified API for multiple LLM providers.

Only the base error is exported here, so that importing one module does not load the others.
``assembly.open_gateway`` builds a gateway.
"""

import os

from tondo.genai_gateway.errors import GatewayError

if __name__ == "genai_gateway":  # in a checkout, this would load every module twice
    raise ModuleNotFoundError("import tondo.genai_gateway instead of genai_gateway", name=__name__)

# These libraries report their use by default, and read the variables when they are imported.
os.environ.setdefault("HF_HUB_DISABLE_TELEMETRY", "1")
os.environ.setdefault("ORT_DISABLE_TELEMETRY", "1")

__all__ = ["GatewayError"]
