"""Candidate retrieval, shared by serving and offline jobs."""
