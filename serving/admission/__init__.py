"""Admission control: rejects requests that would miss their deadline or starve others."""
