"""Decides whether a version may replace the champion."""
