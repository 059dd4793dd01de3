"""Huey."""

from events import URL, note, run
from huey import RedisHuey

huey = RedisHuey(url=URL)


@huey.task()
def job(number, data):
    note("done", number, data)


run(job, lambda: huey.create_consumer().run())
