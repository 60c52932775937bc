"""The code that runs in a backup process (main.py). It blocks, and must not import trio or the rest of the node."""
