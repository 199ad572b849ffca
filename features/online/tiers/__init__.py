"""Cache, batching, circuit breaker and deadline wrappers for online store reads."""
