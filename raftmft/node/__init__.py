"""The node process (trio). app.py connects its components, and DESIGN.md explains them."""
