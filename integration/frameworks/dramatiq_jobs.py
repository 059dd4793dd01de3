"""Dramatiq, whose script declares none of its keys."""

import signal

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from events import URL, note, run

broker = RedisBroker(url=URL)


@dramatiq.actor(broker=broker)
def job(number, data):
    note("done", number, data)


def work():
    dramatiq.Worker(broker).start()
    signal.pause()


run(job.send, work)
