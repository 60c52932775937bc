"""Admin API operations for accounts, one module for each area."""
