"""Manages a replica's models: desired state, caching, circuit breakers and fallbacks."""
