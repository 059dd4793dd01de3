// Runs jobs of BullMQ through the proxy. See README.md.
//
// BullMQ uses scripts with several keys. With several servers, they need a common hash tag: `prefix`.
import assert from 'node:assert/strict';
import { FlowProducer, Queue, QueueEvents, Worker } from 'bullmq';
import { options, run } from './features.mjs';

const { REDIS_USER: username, REDIS_PASSWORD: password, QUEUE_PREFIX: prefix = '{bull}' } = process.env;
const shared = { connection: { port: options.port, username, password }, prefix };

const features = {
  async jobs() {
    const queue = new Queue('numbers', shared);
    const events = new QueueEvents('numbers', shared);
    await events.waitUntilReady();
    const attempts = new Set();
    const worker = new Worker('numbers', async (job) => {
      if (job.data.number === 7 && !attempts.has(7)) {
        attempts.add(7);
        throw new Error('the first attempt fails');
      }
      return job.data.number * 2;
    }, { ...shared, concurrency: 5 });
    const jobs = await queue.addBulk(Array.from({ length: 100 }, (_, number) => (
      { name: 'double', data: { number }, opts: { attempts: 2, priority: number % 3, delay: number % 2 * 100 } })));
    const results = await Promise.all(jobs.map((job) => job.waitUntilFinished(events, 20_000)));
    assert.deepEqual(results, Array.from({ length: 100 }, (_, number) => number * 2));
    assert.equal(await queue.getCompletedCount(), 100);
    await queue.pause();
    assert.equal(await queue.isPaused(), true);
    await queue.obliterate({ force: true });
    await Promise.all([worker.close(), events.close(), queue.close()]);
  },

  async flows() {
    const sum = new Worker('sum', async (job) => Object.values(await job.getChildrenValues()).reduce((a, b) => a + b, 0), shared);
    const part = new Worker('part', async (job) => job.data.number, shared);
    const events = new QueueEvents('sum', shared);
    await events.waitUntilReady();
    const children = [1, 2, 3].map((number) => ({ name: 'part', queueName: 'part', data: { number } }));
    const flow = await new FlowProducer(shared).add({ name: 'sum', queueName: 'sum', children });
    assert.equal(await flow.job.waitUntilFinished(events, 20_000), 6);
    await Promise.all([sum.close(), part.close(), events.close()]);
  },
};

await run(features, () => undefined);
