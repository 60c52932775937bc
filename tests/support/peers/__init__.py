"""Members that communicate within one process."""
