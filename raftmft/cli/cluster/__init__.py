"""Commands that show and change the cluster: members, options, keys, administrators and diagnostics."""
