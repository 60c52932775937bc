"""Every module here is imported, and registers its scenarios with `registry.scenario`."""
