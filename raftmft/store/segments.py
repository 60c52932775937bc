"""Exports SegmentWriter, SegmentReader and Location. format.py describes the layout of a segment."""

from raftmft.store.format import Location
from raftmft.store.reader import SegmentReader
from raftmft.store.writer import SegmentWriter

__all__ = ["Location", "SegmentReader", "SegmentWriter"]
