"""Executes a backtest as a run, which gives it quotas, jobs, cancellation and a record."""
