"""SAQ. Without a second attempt, it fails a job whose worker meets an error of the connection."""

import asyncio

from events import URL, note, run
from saq import Queue, Worker


async def job(_context, *, number, data):
    note("done", number, data)


loop = asyncio.new_event_loop()
asyncio.set_event_loop(loop)
queue = Queue.from_url(URL)
run(
    lambda number, data: loop.run_until_complete(queue.enqueue("job", retries=2, number=number, data=data)),
    lambda: loop.run_until_complete(Worker(queue, [job]).start()),
)
