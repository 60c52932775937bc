"""What every part of a node runs on: its state, its epoch, tasks, jobs, schedules and child processes."""
