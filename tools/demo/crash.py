"""Kills a primary while clients write through Keyway, and reports what these clients noticed.

Each client writes numbered keys, one after the other, and notes each acknowledgement. It repeats no
request, and reconnects if its connection is closed, which counts as an error. At the end, all
acknowledged keys are read. No figure comes from Keyway itself.

The exit status is 1 if an acknowledged write is missing, if writes do not resume, or if a client of
the other group gets an error.
"""

import argparse
import io
import os
import signal
import socket
import ssl
import sys
import threading
import time
from collections import Counter
from itertools import pairwise

# Hash tags of the slots 289 and 579. The demo gives the first half of the slots to group 1.
CRASHING_GROUP_TAG = "foo"
OTHER_GROUP_TAG = "a"

CLIENTS_PER_GROUP = 4
# Each client gets so many acknowledgements before the crash, and as many after it.
WRITES_PER_PHASE = 500
DEADLINE_SECONDS = 60


class ErrorReply(Exception):
    """The reply to a request is an error."""


class Connection:
    """A client for the Redis protocol, with the replies that SET and MGET can get."""

    def __init__(self, port: int, authority: str | None) -> None:
        self.port = port
        self.authority = authority
        self.stream = self.connect()

    def connect(self) -> io.BufferedRWPair:
        connection = socket.create_connection(("127.0.0.1", self.port), DEADLINE_SECONDS)
        if self.authority is not None:
            context = ssl.create_default_context(cafile=self.authority)
            connection = context.wrap_socket(connection, server_hostname="127.0.0.1")
        return connection.makefile("rwb")

    def reconnect(self) -> None:
        self.stream = self.connect()

    def set(self, key: str, value: str) -> None:
        self.send(["SET", key, value])
        reply = self.read_line()
        if reply != "+OK":
            raise ErrorReply(f"unexpected reply {reply}")

    def mget(self, keys: list[str]) -> list[str | None]:
        self.send(["MGET", *keys])
        self.read_line()
        return [self.read_value() for _ in keys]

    def send(self, arguments: list[str]) -> None:
        request = f"*{len(arguments)}\r\n"
        for argument in arguments:
            request += f"${len(argument)}\r\n{argument}\r\n"
        self.stream.write(request.encode())
        self.stream.flush()

    def read_value(self) -> str | None:
        if self.read_line() == "$-1":
            return None
        return self.read_line()

    def read_line(self) -> str:
        line = self.stream.readline().decode().rstrip()
        if not line:
            raise ConnectionError("the connection was closed")
        if line.startswith("-"):
            raise ErrorReply(line[1:])
        return line


class Writer(threading.Thread):
    """A client that writes new keys until it is stopped or cannot connect."""

    def __init__(self, connection: Connection, prefix: str) -> None:
        super().__init__(daemon=True)
        self.connection = connection
        self.prefix = prefix
        self.must_stop = threading.Event()
        self.acknowledged_keys: list[str] = []
        self.acknowledgement_times: list[float] = []
        self.errors: list[str] = []

    def run(self) -> None:
        try:
            self.write_keys()
        except OSError as error:
            self.errors.append(str(error))

    def write_keys(self) -> None:
        number = 0
        while not self.must_stop.is_set():
            number += 1
            key = f"{self.prefix}:{number}"
            try:
                self.connection.set(key, key)
            except ErrorReply as error:
                self.errors.append(str(error))
                continue
            except ConnectionError as error:
                self.errors.append(str(error))
                self.connection.reconnect()
                continue
            self.acknowledgement_times.append(time.monotonic())
            self.acknowledged_keys.append(key)


def await_more_writes(writers: list[Writer]) -> bool:
    """Returns whether each client gets WRITES_PER_PHASE further acknowledgements in time."""
    goals = [len(writer.acknowledged_keys) + WRITES_PER_PHASE for writer in writers]
    deadline = time.monotonic() + DEADLINE_SECONDS
    for writer, goal in zip(writers, goals):
        while len(writer.acknowledged_keys) < goal:
            if not writer.is_alive() or time.monotonic() > deadline:
                return False
            writer.join(timeout=0.01)
    return True


def count_missing(connection: Connection, keys: list[str]) -> int:
    """Returns how many keys lack their value, which is their own name."""
    missing = 0
    for start in range(0, len(keys), 500):
        batch = keys[start : start + 500]
        for key, value in zip(batch, connection.mget(batch)):
            if value != key:
                missing += 1
    return missing


class Outcome:
    """What the clients of one group have noticed."""

    def __init__(self, writers: list[Writer], reader: Connection) -> None:
        keys = [key for writer in writers for key in writer.acknowledged_keys]
        self.acknowledged = len(keys)
        self.missing = count_missing(reader, keys)
        self.errors = Counter(error for writer in writers for error in writer.errors)
        # The longest time for which any one client has had no acknowledgement.
        self.pause_seconds = max(
            later - earlier for writer in writers for earlier, later in pairwise(writer.acknowledgement_times)
        )


def print_report(crashed: Outcome, other: Outcome) -> None:
    rows = [
        ("", "group 1 (crashed)", "group 2"),
        ("longest pause", f"{crashed.pause_seconds:.2f} s", f"{other.pause_seconds:.2f} s"),
        ("errors", str(crashed.errors.total()), str(other.errors.total())),
        ("acknowledged writes", str(crashed.acknowledged), str(other.acknowledged)),
        ("missing of these", str(crashed.missing), str(other.missing)),
    ]
    print()
    for name, first, second in rows:
        print(f"  {name:<20}{first:>18}{second:>12}")
    print()
    for text, count in (crashed.errors + other.errors).most_common(5):
        print(f"  {count} x {text}")


def start_writers(port: int, authority: str | None, tag: str) -> list[Writer]:
    writers = []
    for number in range(CLIENTS_PER_GROUP):
        writer = Writer(Connection(port, authority), f"crash:{{{tag}}}:{number}")
        writer.start()
        writers.append(writer)
    return writers


def describe_errors(writers: list[Writer]) -> str:
    last_errors = {writer.errors[-1] for writer in writers if writer.errors}
    return "; ".join(sorted(last_errors)) or "no reply"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, required=True, help="the port of Keyway on 127.0.0.1")
    parser.add_argument("--kill", type=int, required=True, help="the process id of the primary of group 1")
    parser.add_argument("--cacert", help="use TLS, and trust the authority in this file")
    options = parser.parse_args()

    crashing_writers = start_writers(options.port, options.cacert, CRASHING_GROUP_TAG)
    other_writers = start_writers(options.port, options.cacert, OTHER_GROUP_TAG)
    writers = crashing_writers + other_writers
    if not await_more_writes(writers):
        sys.exit(f"writes fail before the crash: {describe_errors(writers)}")

    print(f"- killing the primary of group 1 (process {options.kill}) while {len(writers)} clients write", flush=True)
    os.kill(options.kill, signal.SIGKILL)
    if not await_more_writes(writers):
        sys.exit(f"writes do not resume after the crash: {describe_errors(writers)}")
    for writer in writers:
        writer.must_stop.set()
    for writer in writers:
        writer.join()

    reader = Connection(options.port, options.cacert)
    crashed = Outcome(crashing_writers, reader)
    other = Outcome(other_writers, reader)
    print_report(crashed, other)
    if crashed.missing or other.missing:
        sys.exit("acknowledged writes are missing")
    if other.errors:
        sys.exit("the crash has caused errors in the other group")


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    main()
