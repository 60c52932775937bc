"""The benchmarks of raftmft. Start them with ./scripts/bench; bench/README.md explains how."""
