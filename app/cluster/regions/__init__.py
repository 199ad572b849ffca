"""Chooses the region whose platform may write."""
