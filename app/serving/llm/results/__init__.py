"""Result types for GenAI Gateway operations and commands."""
