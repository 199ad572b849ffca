"""Request tracing with OpenTelemetry."""
