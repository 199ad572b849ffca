"""Compares served predictions with those of a candidate, batch by batch, in bounded memory."""
