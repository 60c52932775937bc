"""The protocols that clients speak. Each one imports files/, and none imports another."""
