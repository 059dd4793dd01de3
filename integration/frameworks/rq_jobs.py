"""RQ."""

import time

from events import HOST, PORT, run
from redis import Redis
from rq import Queue, Worker


def send(number, data):
    queue.enqueue("events.note", "done", number, data)
    # Its worker forks for each job.
    time.sleep(0.1)


if __name__ == "__main__":
    queue = Queue(connection=Redis(HOST, PORT))
    run(send, lambda: Worker([queue], connection=queue.connection).work())
