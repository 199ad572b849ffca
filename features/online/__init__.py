"""Online feature storage and retrieval."""
