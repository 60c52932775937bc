"""Runs the shell commands of the manual."""
