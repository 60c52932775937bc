"""Real servers of partners for any test, and the tests of their clients (raftmft/outbound)."""
