"""Import raftmft.memory_file instead."""

from raftmft.memory_file import create_memory_file as create_memory_file
from raftmft.memory_file import memory_file as memory_file
