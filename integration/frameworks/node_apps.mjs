// The frameworks for Node.js: node_apps.mjs NAME send|work. See README.md.

import assert from "node:assert/strict";
import { once } from "node:events";
import { appendFileSync, existsSync } from "node:fs";
import { setTimeout } from "node:timers/promises";

const [name, role] = process.argv.slice(2);
const connection = { host: process.env.HOST, port: Number(process.env.PORT) };
const note = (...words) => appendFileSync("events", `${words.join(" ")}\n`);
const ioredis = async () => new (await import("ioredis")).default(connection);

/**
 * For libraries that have several writes in flight on one connection. See "In a failover" in docs/clients/frameworks.md.
 * @param {Error} error
 */
function ignoreUnknownOutcome(error) {
  if (!error.message.endsWith("may have been executed")) throw error;
}

/** @param {() => Promise<unknown>} call */
async function repeatAfterUnknownOutcome(call) {
  try {
    return await call();
  } catch (error) {
    ignoreUnknownOutcome(error);
    return call();
  }
}

// Each returns the function that sends a job. Those without workers also note it as done.
const apps = {
  async bullmq() {
    const { Queue, Worker } = await import("bullmq");
    const names = ["mail", "video"];
    for (const queue of role === "work" ? names : []) {
      new Worker(queue, async (job) => note("done", job.data.number, job.data.data), { connection }).on("error", console.error);
    }
    const queues = names.map((queue) => new Queue(queue, { connection }));
    return (number, data) => queues[number % 2].add("job", { number, data }, number % 5 === 0 ? { delay: 50 } : {});
  },
  // A parent gets its data from children in two other queues.
  async flows() {
    const { FlowProducer, Worker } = await import("bullmq");
    const work = (queue, run) => role === "work" && new Worker(queue, run, { connection }).on("error", console.error);
    work("orders", async (job) => note("done", job.data.number, Object.values(await job.getChildrenValues()).sort().reverse().join("-")));
    const [queues, flows] = [["mail", "video"], new FlowProducer({ connection })];
    queues.forEach((queue) => work(queue, async (job) => job.data.part));
    return (number, data) => {
      // See "In a failover" in docs/clients/frameworks.md.
      const opts = { attempts: 2 };
      const children = data.split("-").map((part, index) => ({ name: "child", queueName: queues[index], data: { part }, opts }));
      return flows.add({ name: "parent", queueName: "orders", data: { number }, children });
    };
  },
  async bee() {
    const queue = new (await import("bee-queue")).default("mail", { redis: connection, isWorker: role === "work", activateDelayedJobs: true }).on("error", console.error);
    if (role === "work") queue.process(async (job) => note("done", job.data.number, job.data.data));
    return (number, data) => queue.createJob({ number, data }).delayUntil(Date.now() + (number % 5 === 0 ? 50 : 0)).save();
  },
  async bottleneck() {
    const { Group } = (await import("bottleneck")).default;
    const group = new Group({ id: `api${process.env.FIRST}`, datastore: "ioredis", clientOptions: connection, reservoir: 1000 });
    return async (number, data) => {
      const user = `user${Math.floor(number / 4)}`;
      await group.key(user).ready().catch((error) => {
        ignoreUnknownOutcome(error);
        // A limiter whose first request has failed rejects every later call.
        return group.deleteKey(user);
      });
      const limiter = group.key(user);
      await repeatAfterUnknownOutcome(() => limiter.schedule(async () => note("done", number, data)));
      assert.equal(await repeatAfterUnknownOutcome(() => limiter.currentReservoir()), 999 - number % 4);
    };
  },
  async bull() {
    const queue = new (await import("bull")).default("mail", { redis: connection }).on("error", console.error);
    if (role === "work") queue.process(async (job) => note("done", job.data.number, job.data.data));
    return (number, data) => queue.add({ number, data });
  },
  async redlock() {
    const locks = new (await import("redlock")).default([await ioredis()], { retryCount: 0 });
    return async (number, data) => {
      const [order, account] = [`locks:order:${number}`, `locks:account:${number}`];
      const lock = await locks.lock([order, account], 60_000);
      await assert.rejects(locks.lock(account, 60_000));
      await lock.unlock();
      note("done", number, data);
    };
  },
  async limiter() {
    const { RateLimiterRedis } = await import("rate-limiter-flexible");
    const limiter = new RateLimiterRedis({ storeClient: await ioredis(), points: 1e9, duration: 3600 });
    return async (number, data) => {
      assert.equal((await limiter.consume(number % 10)).consumedPoints, Math.floor(number / 10) + 1);
      note("done", number, data);
    };
  },
  async sessions() {
    const [express, session, { RedisStore }, { createClient }] = await Promise.all(["express", "express-session", "connect-redis", "redis"].map((it) => import(it)));
    const store = new RedisStore({ client: await createClient({ socket: connection }).connect() });
    const app = express.default().use(session.default({ store, secret: "test", resave: false, saveUninitialized: false }));
    const server = app.get("/", (request, response) => response.send(request.session.data ??= request.query.data)).listen(0, "127.0.0.1");
    await once(server, "listening");
    const url = `http://127.0.0.1:${server.address().port}/`;
    return async (number, data) => {
      const first = await fetch(`${url}?data=${data}`);
      await first.text();
      note("done", number, await (await fetch(url, { headers: { cookie: first.headers.get("set-cookie") } })).text());
    };
  },
  async socketio() {
    process.on("unhandledRejection", ignoreUnknownOutcome);
    const [{ Server }, { createAdapter }] = await Promise.all([import("socket.io"), import("@socket.io/redis-adapter")]);
    const clients = await Promise.all([1, 2, 3, 4].map(ioredis));
    const [one, other] = [0, 2].map((index) => new Server({ adapter: createAdapter(clients[index], clients[index + 1]) }));
    other.on("job", (number, data) => note("done", number, data));
    // Its reply follows those to the subscriptions.
    await clients[3].ping();
    return (number, data) => one.serverSideEmit("job", number, data);
  },
};

const send = await apps[name]();
if (role === "send") {
  for (let number = Number(process.env.FIRST); !existsSync("stop"); number++) {
    await send(number, `data-${number}`);
    note("sent", number);
    await setTimeout(30);
  }
  process.exit(0);
}
