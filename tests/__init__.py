"""Tests, and the soaks that ./scripts/ starts: none prints what asyncssh's import warns of."""

import sys
import warnings

warnings.filterwarnings("ignore", "DSA is deprecated")
if pytest := sys.modules.get("pytest"):  # nodes and benchmarks import helpers too, and do not need pytest
    pytest.register_assert_rewrite("tests.support")
