"""The gateway's client-facing APIs, with request parsing and response formatting for each."""
