"""Memory that threads have freed returns to the operating system."""

import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

THREADS = 4
MIB_PER_THREAD = 16
PROGRAM = f"""
import os, threading
from raftmft.node.host.allocator import share_heap, trim_heap

def resident_mib():
    with open("/proc/self/statm") as file:
        return int(file.read().split()[1]) * os.sysconf("SC_PAGESIZE") >> 20

def work():
    buffers = [b"x" * (1 << 20) for _ in range({MIB_PER_THREAD})]
    together.wait()
    together.wait()

share_heap()
bytearray(31 << 20)  # freeing one large buffer makes glibc keep all smaller ones
before = resident_mib()
together = threading.Barrier({THREADS} + 1)
threads = [threading.Thread(target=work) for _ in range({THREADS})]
for thread in threads:
    thread.start()
together.wait()
cached = b"x" * (1 << 20)  # a heap that ends with a live buffer cannot shrink by itself
together.wait()
for thread in threads:
    thread.join()
trim_heap()
print(resident_mib() - before)
"""


def test_buffers_that_threads_have_freed_do_not_stay_resident():
    env = {name: value for name, value in os.environ.items() if not name.startswith("MALLOC_")}
    retained_mib = int(subprocess.check_output([sys.executable, "-c", PROGRAM], env=env))
    assert retained_mib < MIB_PER_THREAD
