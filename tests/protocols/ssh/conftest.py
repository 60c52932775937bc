from tests.support.worker.fixtures import measured_node, node, own_node, timed_node

__all__ = ["measured_node", "node", "own_node", "timed_node"]
