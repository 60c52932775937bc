"""Rules, and the events that they make of what is committed. All of it is of the fifth feature level."""
