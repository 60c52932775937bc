"""Tests, and the soaks that ./scripts/ starts: none prints what asyncssh's import warns of."""

import warnings

warnings.filterwarnings("ignore", "DSA is deprecated")
