"""Parts of a node that run in the test's process."""
