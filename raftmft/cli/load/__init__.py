"""Commands that put a cluster under load: benchmarks and drills."""
