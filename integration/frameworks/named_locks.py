"""python-redis-lock, whose scripts use two keys with the name of the lock."""

import redis
import redis_lock
from events import URL, run

client = redis.Redis.from_url(URL)


def send(number, data):
    name = str(number).translate(str.maketrans("0123456789", "abcdefghij"))
    for _ in range(2):
        lock = redis_lock.Lock(client, name, expire=60)
        assert lock.acquire(blocking=False)
        assert not redis_lock.Lock(client, name).acquire(blocking=False)
        lock.extend()
        lock.release()
    return data


run(send)
