"""The caches of Django and of django-redis, and sessions in them."""

import django
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches
from events import FIRST, URL, run

BACKENDS = {"default": "django.core.cache.backends.redis.RedisCache", "other": "django_redis.cache.RedisCache"}


def send(number, data):
    for name in BACKENDS:
        cache = caches[name]
        values = {f"{name}:{kind}:{number}": data for kind in ["user", "page", "cart", "old", "older"]}
        cache.set_many(values)
        assert cache.get_many(values) == values
        first = f"{name}:user:{FIRST}"
        assert cache.get(first) == f"data-{FIRST}"
    caches["other"].delete_pattern(f"other:old*:{number}")
    assert sorted(key.split(":")[1] for key in caches["other"].get_many(values)) == ["cart", "page", "user"]
    session = SessionStore()
    session["data"] = data
    session.save()
    return SessionStore(session.session_key)["data"]


settings.configure(SECRET_KEY="test", CACHES={name: {"BACKEND": it, "LOCATION": URL} for name, it in BACKENDS.items()})
django.setup()
run(send)
