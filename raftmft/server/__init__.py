"""The node process as a whole: it assembles the parts of node/ and features/, runs them, and serves the admin port."""
