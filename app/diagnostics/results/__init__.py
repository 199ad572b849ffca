"""Results of the diagnostic operations. Times are RFC 3339 in UTC."""
