"""What all resources share. Nothing here imports other parts of the node, so every part may use it.

spelling.py and references.py do not import pydantic, because commands that must start quickly use them.
"""
