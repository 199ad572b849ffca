"""Caches training step outputs until their code, data, parameters or environment change."""

from __future__ import annotations
