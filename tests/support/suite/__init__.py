"""Schedules the tests, assigns their ports, and shortens their start-up."""
