"""The operator's logo, which the web client shows."""
