"""Client-facing APIs. Each surface parses requests and formats responses in one schema."""

from tondo.genai_gateway.surfaces.surface import StreamWriter, Surface

__all__ = ["StreamWriter", "Surface"]
