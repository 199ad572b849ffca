"""Exchange records for the audit log, metrics and traces. They contain no message content.

Nothing is imported here: every command and replica uses ``chain``, and must not load the gateway.
"""
