"""`raftmft user import`: a reader for each kind of file fills `Findings`, which become one document for `apply`."""
