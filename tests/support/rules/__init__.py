"""Receivers and inputs for the actions of rules."""
