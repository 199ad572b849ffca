"""The GenAI Gateway: a unified API for multiple LLM providers.

Only the base error is exported here, so that importing one module does not load the others.
``assembly.open_gateway`` builds a gateway.
"""

from tondo.genai_gateway.errors import GatewayError

__all__ = ["GatewayError"]
