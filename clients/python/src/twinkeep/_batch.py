"""Splits a batch of any length into requests that the service accepts."""

from collections import deque
from typing import Any

from ._convert import from_message
from ._request import explain
from ._status import from_item
from .errors import FailedItem, ResourceExhausted

ITEMS_MAX = 256
BYTES_MAX = 1 << 20


class Batch:
    def __init__(self, message: Any) -> None:
        self._message = message
        self.results: list[Any] = [None] * len(message.items)
        self._left: deque[int] = deque()
        self._sent: list[int] = []
        for index, item in enumerate(message.items):
            if item.ByteSize() <= BYTES_MAX:
                self._left.append(index)
                continue
            error = ResourceExhausted("the item is too large; use a file or a data key")
            error.reason = "REQUEST_TOO_LARGE"
            explain(error, item)
            self.results[index] = FailedItem(error)

    def next_part(self) -> Any:
        """Returns the next request message, or None if every item has a result."""
        items, size, self._sent = self._message.items, 0, []
        while self._left and len(self._sent) < ITEMS_MAX:
            size += items[self._left[0]].ByteSize()
            if size > BYTES_MAX:
                break
            self._sent.append(self._left.popleft())
        if not self._sent:
            return None
        part = [items[index] for index in self._sent]
        return type(self._message)(items=part, min_state_index=self._message.min_state_index)

    def record(self, response: Any) -> None:
        too_large = []
        for index, result in zip(self._sent, response.results, strict=True):
            if result.HasField("ok"):
                self.results[index] = from_message(result.ok)
                continue
            error = from_item(result.error)
            explain(error, self._message.items[index])
            self.results[index] = FailedItem(error)
            if error.reason == "REQUEST_TOO_LARGE":
                too_large.append(index)
        # A batch also has a CPU budget, which about 220 RSA signatures use up.
        if len(too_large) < len(self._sent):
            self._left.extendleft(reversed(too_large))
