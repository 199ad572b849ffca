"""Result types for diagnostic operations. Timestamps are RFC 3339 strings in UTC."""
