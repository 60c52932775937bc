"""Interprets audit records as transfers and as the steps of their timelines. indexer.py is the entry point."""
