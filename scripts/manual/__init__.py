"""Generates the reference pages of the manual from the code, and builds the manual as a site. See scripts/docs."""
