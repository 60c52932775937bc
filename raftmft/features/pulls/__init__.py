"""The scheduling and the runs of pull jobs. See DESIGN.md."""
