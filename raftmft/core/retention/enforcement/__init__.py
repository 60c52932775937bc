"""The part of retention that lies below the namespace, so that every change of a file passes it."""
