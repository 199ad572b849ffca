"""Runs that judge a registered version on this installation's rows."""
