"""Builds the single file and the packages that contain the same build: ./scripts/package."""
