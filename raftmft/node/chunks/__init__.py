"""The node's management of content: chunk locations, copies, deduplication, scrubbing and garbage collection."""
