// Uses ioredis with TLS and a client certificate: tls.mjs PORT AUTHORITY CERTIFICATE KEY
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import Redis from 'ioredis';

const [port, ...files] = process.argv.slice(2);
const [ca, cert, key] = files.map((path) => readFileSync(path));
const client = new Redis({ host: '127.0.0.1', port: Number(port), tls: { ca, cert, key }, retryStrategy: () => null });
const value = 'value'.repeat(1_000_000);
assert.deepEqual(await client.pipeline().set('node', value).get('node').exec(), [[null, 'OK'], [null, value]]);
await client.quit();
