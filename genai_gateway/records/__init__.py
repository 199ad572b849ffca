"""Request records for the audit log, metrics and traces. Message content is never recorded.

This file has no imports, so that commands and replicas can import ``chain`` without loading the
whole gateway.
"""
