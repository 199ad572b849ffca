"""Heads that call Python functions, and therefore follow the log at their own pace."""
