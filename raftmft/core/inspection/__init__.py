"""Inspection of uploads, as the state machine enforces it. All of it is of the fifth feature level.

No client's command brings content to a name that a rule on `inspect` fits, unless it carries that rule's verdict. The
node asks here which rules those are (a *case*), runs their inspectors, and proposes the command with the versions of
the rules that accepted. `apply` works the case out again, so a rule or a name that changed meanwhile lets nothing by.
"""
