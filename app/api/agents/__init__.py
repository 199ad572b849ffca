"""Exposes operations to coding agents as Model Context Protocol (MCP) tools."""
