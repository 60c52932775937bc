"""The commands that manage and run gateways."""
