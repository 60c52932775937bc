"""Expected files on the node: the times of deadlines, the task that proposes them, and broken references."""
