"""Backtests: the command, the Python API and the reports. ``runs`` executes them."""
