"""The node process (trio). components.py connects its components, and DESIGN.md explains them."""
