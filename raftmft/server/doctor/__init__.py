"""`raftmft doctor`: diagnoses a host and its connections to the other members, and suggests fixes."""
