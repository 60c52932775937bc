"""The node's side of the HTTPS port. The workers serve the port itself (protocols/https/)."""
