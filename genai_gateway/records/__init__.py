"""Records of exchanges for the audit log, metrics and traces, without any text.

Nothing is imported here: every command and replica uses ``chain``, and must not load the gateway.
"""
