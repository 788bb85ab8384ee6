"""Client for the Twinkeep key management service, with zone failover."""

from . import _fork, errors, types  # noqa: F401 (_fork configures grpcio before it is imported)
from ._login import Login
from ._methods import AsyncMethods, SyncMethods
from ._node import NodeStatus
from .errors import Error, FailedItem

__all__ = ["AsyncClient", "Client", "Error", "FailedItem", "Login", "NodeStatus", "errors", "types"]


class Client(SyncMethods):
    """A blocking client. Create one per process and share it between threads."""


class AsyncClient(AsyncMethods):
    """An asyncio client with the same methods as `Client`."""
