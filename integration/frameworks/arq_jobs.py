"""arq."""

import asyncio
import sys

sys.path.insert(0, f"{sys.prefix}/older")

from arq import create_pool, run_worker
from arq.connections import RedisSettings
from events import HOST, PORT, note, run


async def job(_context, number, data):
    note("done", number, data)


def send(number, data):
    # It returns None if its WATCH has failed, as it does when the slot gets another server.
    attempts = (loop.run_until_complete(pool.enqueue_job("job", number, data)) for _ in range(3))
    assert any(attempts)


loop, settings = asyncio.new_event_loop(), RedisSettings(HOST, PORT)
asyncio.set_event_loop(loop)
pool = loop.run_until_complete(create_pool(settings))
# A job that an ended worker had taken runs again ten seconds after its timeout. The default would outlast the test.
run(send, lambda: run_worker({"functions": [job], "redis_settings": settings, "job_timeout": 5}))
