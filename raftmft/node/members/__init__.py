"""This node's view of the membership, and the tasks that admit, promote, monitor and remove members."""
