"""The soak that tests whether `status` tells the truth about hosts that are alive but not working."""
