"""A/B and shadow experiments that compare versions of a served model."""
