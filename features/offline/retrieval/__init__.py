"""What builds on a join: generated spines, labels, splits and the reuse of earlier results."""
