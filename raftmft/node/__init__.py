"""The parts of a node process (trio) that all features build on. DESIGN.md explains them."""
