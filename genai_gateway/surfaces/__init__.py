"""The gateway's client-facing APIs, with request parsing and response formatting for each."""

from tondo.genai_gateway.surfaces.surface import StreamWriter, Surface

__all__ = ["StreamWriter", "Surface"]
