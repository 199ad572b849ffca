"""Versioned, typed prompt templates and tools for evaluating them."""

from tondo.genai_gateway.prompts.template import PromptTemplate, Variable, read_template

__all__ = ["PromptTemplate", "Variable", "read_template"]
