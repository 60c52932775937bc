"""`raftmft user import`: a reader for each file format fills `Findings`, which become one document for `apply`."""
