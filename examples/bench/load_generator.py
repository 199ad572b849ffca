"""An HTTP/1.1 load generator for Linux, with at most one request in flight on each connection.

It reads a pickled ``Job`` from stdin, prints an empty line once it is connected, and then its
results as JSON. From that line on, SIGTERM ends it early. It imports only the standard library, so
that it starts quickly.

The usual tools do not fit. wrk, hey and h2load stop sending while a server stalls, which hides the
stall, and k6 takes three times as much CPU. None has random arrivals, or times a stream's words.
"""

from __future__ import annotations

import json
import os
import pickle
import re
import select
import signal
import socket
import sys
from array import array
from collections import deque
from collections.abc import Iterable, Mapping
from itertools import cycle
from random import Random
from time import CLOCK_MONOTONIC, monotonic_ns, process_time
from typing import TypedDict

_NEVER = 1 << 62
_PATIENCE_NS = 30 * 10**9
"""How long an open loop waits without any response, once all its requests are due."""
_POLL_S = 0.1
_QUANTILES = {"p50": 0.5, "p90": 0.9, "p95": 0.95, "p99": 0.99, "max": 1.0}
_FRAMING = re.compile(rb"\r\n(?:content-length: *(\d+)|transfer-encoding: *chunked)", re.IGNORECASE)
_LAST_CHUNK = b"0\r\n\r\n"  # the servers send no trailers
_DEGRADATION = b'"degradation":{"level":'
_WORD = re.compile(rb"word([a-p]{8})?")
"""A word may end in the time it was sent: 32 bits of monotonic µs, in the hex digits a to p."""
_TO_HEX = bytes.maketrans(b"abcdefghijklmnop", b"0123456789abcdef")


class Arrivals(TypedDict):
    """A number of requests that are due at random times (Poisson), at a mean rate per second.

    ``limits`` maps latencies (µs) to the share of all requests that may take so long. The run ends
    as soon as more have.
    """

    count: int
    rate: float
    seed: int
    limits: Mapping[int, float]


class Job(TypedDict):
    """A load test. ``requests`` are sent in turn, and include their HTTP heads.

    Without ``arrivals``, each response is followed by the next request, for ``seconds``. With
    ``words``, the responses are streams, which are whole if they contain "word" so many times.
    """

    address: tuple[str, int]
    requests: list[bytes]
    connections: int
    seconds: float
    arrivals: Arrivals | None
    words: int


class _Response:
    """Parses a response as it arrives, without keeping its body."""

    __slots__ = ("is_chunked", "is_degraded", "is_ok", "missing", "tail")

    def __init__(self) -> None:
        self.tail = b""  # for what is split between two reads
        self.missing: int | None = None  # the least bytes to come; None until the head is complete
        self.is_ok = self.is_chunked = self.is_degraded = False

    def feed(self, data: bytes) -> bool:
        """Returns whether the response is complete."""
        text = self.tail + data
        if self.missing is not None:
            self.missing -= len(data)
        elif (head_end := text.find(b"\r\n\r\n")) < 0:
            self.tail = text
            return False
        else:
            self.missing = self._parse_head(text, head_end) - (len(text) - head_end - 4)
        if (start := text.find(_DEGRADATION)) >= 0:
            level = start + len(_DEGRADATION)
            self.is_degraded |= text[level : level + 1] > b"0"
        self.tail = text[-len(_DEGRADATION) :]
        return self.missing <= 0 and (not self.is_chunked or text.endswith(_LAST_CHUNK))

    def _parse_head(self, text: bytes, end: int) -> int:
        """Returns the least length of the body."""
        self.is_ok = text.startswith(b"200", len(b"HTTP/1.1 "))
        if (framing := _FRAMING.search(text, 0, end)) is None:
            return 0
        self.is_chunked = framing[1] is None
        return len(_LAST_CHUNK) if self.is_chunked else int(framing[1])


class _Connection:
    """A socket, and the state of its current request. ``response`` is None while it is idle."""

    __slots__ = ("due_ns", "last_word_ns", "response", "socket", "unsent", "words")

    def __init__(self) -> None:
        self.socket: socket.socket
        self.response: _Response | None = None
        self.unsent: memoryview | None = None
        self.due_ns = self.last_word_ns = self.words = 0


class _StreamTimes:
    """The times of the streams' words, in µs."""

    def __init__(self) -> None:
        self.first, self.gaps, self.delays = array("q"), array("q"), array("q")

    def record(self, connection: _Connection, tail: bytes, data: bytes) -> None:
        now_ns = monotonic_ns()
        for stamp in _WORD.findall(tail[-len(b"wor") :] + data):
            samples = self.gaps if connection.words else self.first
            samples.append((now_ns - connection.last_word_ns) // 1_000)
            connection.words += 1
            connection.last_word_ns = now_ns
            if stamp:
                self.delays.append((now_ns // 1_000 - int(stamp.translate(_TO_HEX), 16)) % 2**32)


class _Client:
    """Sends requests on keep-alive connections, and counts the responses."""

    def __init__(self, job: Job) -> None:
        self._job, self._requests = job, cycle(job["requests"])
        self._streams = _StreamTimes() if job["words"] else None
        self._by_descriptor: dict[int, _Connection] = {}
        self._latencies_us, self._served_us = array("q"), array("q")
        self._slow_allowed = {}
        if arrivals := job["arrivals"]:
            limits = arrivals["limits"].items()
            self._slow_allowed = {us: share * arrivals["count"] for us, share in limits}
        self._min_slow_us = min(self._slow_allowed, default=_NEVER)
        self._reconnects = self._degraded = self._whole = 0
        self.errors = self.last_response_ns = 0
        self.is_stopped = False
        self.poller = select.epoll()
        self.idle = deque(_Connection() for _ in range(job["connections"]))
        for connection in self.idle:
            self._connect(connection)

    def send(self, due_ns: int) -> None:
        """Sends the next request on an idle connection. Its latency counts from ``due_ns``."""
        connection, request = self.idle.popleft(), next(self._requests)
        connection.response, connection.due_ns = _Response(), due_ns
        if self._streams:
            connection.words, connection.last_word_ns = 0, monotonic_ns()
        if (size := _send(connection.socket, request)) < len(request):
            connection.unsent = memoryview(request)[size:]
            self.poller.modify(connection.socket, select.EPOLLIN | select.EPOLLOUT)

    def poll(self) -> None:
        """Sleeps until there are events, and handles them. Spinning would take the server's CPU."""
        for descriptor, events in self.poller.poll(_POLL_S, 256):
            if connection := self._by_descriptor.get(descriptor):
                if events & select.EPOLLOUT:
                    self._send_rest(connection)
                if events != select.EPOLLOUT:
                    self._receive(connection)

    def results(self, seconds: float) -> dict[str, float]:
        results = {
            "connections": self._job["connections"],
            "seconds": round(seconds, 3),
            "requests": len(self._latencies_us),
            "errors": self.errors,
            "reconnects": self._reconnects,
            "requests_per_s": round(len(self._latencies_us) / seconds, 1),
            "degraded": self._degraded,
            **_quantiles("", self._latencies_us),
            **_quantiles("served_", self._served_us),
        }
        if self._streams:
            results["whole"] = self._whole
            results |= _quantiles("first_", self._streams.first)
            results |= _quantiles("gap_", self._streams.gaps)
            results |= _quantiles("delay_", self._streams.delays)
        return results

    def _connect(self, connection: _Connection) -> None:
        connection.socket, connection.unsent = socket.socket(), None
        connection.socket.connect(self._job["address"])
        connection.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.socket.setblocking(False)
        self.poller.register(connection.socket, select.EPOLLIN)
        self._by_descriptor[connection.socket.fileno()] = connection

    def _reconnect(self, connection: _Connection) -> None:
        """A server may close an idle connection. If a request was pending, that is an error."""
        del self._by_descriptor[connection.socket.fileno()]
        connection.socket.close()
        self._connect(connection)
        if connection.response:
            self.errors += 1
            self._reconnects += 1
            connection.response = None
            self.idle.append(connection)

    def _send_rest(self, connection: _Connection) -> None:
        assert connection.unsent
        connection.unsent = connection.unsent[_send(connection.socket, connection.unsent) :]
        if not connection.unsent:
            self.poller.modify(connection.socket, select.EPOLLIN)

    def _receive(self, connection: _Connection) -> None:
        try:
            data = connection.socket.recv(65_536)
        except ConnectionError:
            data = b""
        if not data or (response := connection.response) is None:
            self._reconnect(connection)
            return
        if self._streams:
            self._streams.record(connection, response.tail, data)
        if not response.feed(data):
            return
        if connection.unsent:  # it was answered early, so the connection cannot be used again
            self._reconnect(connection)
            return
        self.last_response_ns = monotonic_ns()
        self._latencies_us.append(took_us := (self.last_response_ns - connection.due_ns) // 1_000)
        if took_us >= self._min_slow_us:
            self._count_slow(took_us)
        self._degraded += response.is_degraded
        if response.is_ok:
            self._served_us.append(took_us)
            self._whole += connection.words == self._job["words"]
        else:
            self.errors += 1
        connection.response = None
        self.idle.append(connection)

    def _count_slow(self, took_us: int) -> None:
        for limit_us in self._slow_allowed:
            self._slow_allowed[limit_us] -= took_us >= limit_us
            self.is_stopped |= self._slow_allowed[limit_us] < 0


def _send(stream: socket.socket, data: bytes | memoryview) -> int:
    """Returns the number of bytes sent. A broken connection is detected when it is read."""
    try:
        return stream.send(data)
    except BlockingIOError, ConnectionError:
        return 0


def _quantiles(prefix: str, samples_us: Iterable[int]) -> dict[str, int]:
    ordered = sorted(samples_us) or [0]
    return {
        f"{prefix}{name}_us": ordered[int(share * (len(ordered) - 1))]
        for name, share in _QUANTILES.items()
    }


def _run_closed_loop(client: _Client, end_ns: int) -> None:
    while not client.is_stopped and monotonic_ns() < end_ns:
        while client.idle:
            client.send(monotonic_ns())
        client.poll()


def _run_open_loop(client: _Client, arrivals: Arrivals, end_ns: int) -> None:
    """Sends each request when it is due, or else as soon as a connection is idle."""
    random_gap, rate_per_ns = Random(arrivals["seed"]).expovariate, arrivals["rate"] / 1e9
    unsent, connections, idle = arrivals["count"], len(client.idle), client.idle
    timer = os.timerfd_create(CLOCK_MONOTONIC)  # epoll's own timeout is in whole milliseconds
    client.poller.register(timer, select.EPOLLIN)
    due_ns, alarm_ns = monotonic_ns(), _NEVER
    while not client.is_stopped and (unsent or len(idle) < connections):
        now_ns = monotonic_ns()
        if now_ns - _PATIENCE_NS > end_ns and now_ns - _PATIENCE_NS > client.last_response_ns:
            client.errors += unsent + connections - len(idle)
            return
        while idle and unsent and due_ns <= now_ns:
            client.send(due_ns)
            unsent -= 1
            due_ns += int(random_gap(rate_per_ns))
        if alarm_ns != (next_ns := due_ns if idle and unsent else _NEVER):
            alarm_ns = next_ns
            os.timerfd_settime_ns(timer, flags=os.TFD_TIMER_ABSTIME, initial=alarm_ns)
        client.poll()


def _run(job: Job) -> dict[str, float]:
    client = _Client(job)

    def stop(*_: object) -> None:
        client.is_stopped = True

    signal.signal(signal.SIGTERM, stop)
    print(flush=True)
    start_ns, start_cpu_s = monotonic_ns(), process_time()
    end_ns = start_ns + int(job["seconds"] * 1e9)
    if job["arrivals"]:
        _run_open_loop(client, job["arrivals"], end_ns)
    else:
        _run_closed_loop(client, end_ns)
    seconds, cpu_s = (monotonic_ns() - start_ns) / 1e9, process_time() - start_cpu_s
    return client.results(seconds) | {"client_cpu_s": round(cpu_s, 4)}


if __name__ == "__main__":
    print(json.dumps(_run(pickle.load(sys.stdin.buffer))))
