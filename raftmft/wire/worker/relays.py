"""Messages about the connections that a worker relays to other members. `handover.NewRelay` begins one."""

from raftmft.wire.worker.lanes import CONTROL
from raftmft.wire.worker.message import Notification, WorkerRequest, message


@message("relay.ended")
class RelayEnded(Notification):
    """The worker has closed all sockets of a relay."""

    relay: int


@message("relay.cut")
class CutRelay(Notification):
    """Makes the worker reset a relay. It may overtake the hand-over."""

    relay: int


@message("relay.sign", CONTROL)
class SignDataLink(WorkerRequest[bytes]):
    """Returns the preface for the next data link of a relayed FTPS session. Only the node has the key."""

    relay: int
