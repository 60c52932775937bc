"""The inspection domain: ensures that uploads are scanned before they are published. Requires feature level 5.

This package owns the commands that carry verdicts, the table of pending files, and the checks that wrap the file
system's handlers. The inspectors themselves run on the node.

A client's command cannot put content under a name that an `inspect` rule matches unless it carries that rule's verdict.
The node asks this package which rules match (a *case*), runs their inspectors, and proposes the command with the
versions of the rules that accepted the content. `apply` then computes the case again, so that no content escapes
inspection because a rule or a name has changed in the meantime.
"""
