"""Uses redis-py with TLS and a client certificate: tls.py PORT AUTHORITY CERTIFICATE KEY"""

import sys

import redis

port, authority, certificate, key = sys.argv[1:]
client = redis.Redis(
    port=int(port),
    socket_timeout=20,
    ssl=True,
    ssl_ca_certs=authority,
    ssl_certfile=certificate,
    ssl_keyfile=key,
    ssl_check_hostname=True,
)
value = bytes(range(256)) * 20_000
assert client.pipeline().set("python", value).get("python").execute() == [True, value]
