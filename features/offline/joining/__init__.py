"""The inputs and stages of a point-in-time join."""
