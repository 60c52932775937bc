"""The child's side of a node's child processes. node/runtime/children.py is the node's side."""
