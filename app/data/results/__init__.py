"""Results of the operations on feature data, training sets and the lake."""
