"""Results of the operations and commands for the GenAI Gateway."""
