"""What the Python programs have in common. See README.md."""

import itertools
import os
import sys
import time

HOST = os.environ["HOST"]
PORT = int(os.environ["PORT"])
FIRST = int(os.environ["FIRST"])
URL = f"redis://{HOST}:{PORT}/0"


def note(*words):
    with open("events", "a") as events:
        events.write(" ".join(map(str, words)) + "\n")


def numbers():
    for number in itertools.count(FIRST):
        if os.path.exists("stop"):
            return
        yield number
        time.sleep(0.03)


def run(send, work=None):
    """Without `work`, `send` returns the data that it has read back."""
    if sys.argv[1] == "work":
        work()
        return
    for number in numbers():
        result = send(number, f"data-{number}")
        note("sent", number)
        if not work:
            note("done", number, result)
