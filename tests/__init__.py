"""Tests, and the soaks that ./scripts/ starts."""
