"""Provider adapters, which build requests and parse responses in each provider's schema."""

from tondo.genai_gateway.providers.adapter import Adapter, Call, StreamReader

__all__ = ["Adapter", "Call", "StreamReader"]
