// The dialogs that change the product. Each one shows its effect before it is confirmed.

import { allowed, ask, check, field, inform, input, refresh, select, showRefusal, startDialog, value } from "./dialog.js";
import { byId, sentence } from "./elements.js";
import { assign, drill, maintain, remedy, removeGroup, replicaReads } from "./group_dialogs.js";
import { maintainMachine } from "./machines.js";
import { addRules, removeRule, suggestRules } from "./placement.js";
import { sizeOf, targetsFor } from "./product.js";
import { slotNumbers } from "./ranges.js";

let productOf = () => null;
let send = async () => {};

const NO_DOWNTIME = "Clients can use all keys during the migration.";
const WAY_BACK = "A copy is deleted at once. Keys that have moved one by one return. If they cannot, their slots finish the migration, and the log shows why.";

const isFirst = (addr) => productOf().groups.some((group) => group.servers[0]?.addr === addr);
const slotCount = (count) => (count === 1 ? "1 slot" : `${count} slots`);
const groupOf = (id) => productOf().groups.find((group) => group.id === Number(id));

/** The slots of a group that neither migrate nor wait for it. */
function idleSlots(group) {
  const { migrations, waiting } = productOf();
  const busy = new Set([waiting, ...migrations.map(({ slots }) => slots)].flatMap(slotNumbers));
  return slotNumbers(group.slots).filter((slot) => !busy.has(slot));
}

function choice(name, groups, selected) {
  const text = (group) => `Group ${group.id}: ${slotCount(sizeOf(group))}, ${group.servers[0].addr}`;
  return select(name, groups.map((group) => [group.id, text(group)]), selected);
}

/** The slots that a rebalance migrates, with their new groups. */
async function planOf(by) {
  const plan = await send({ order: "rebalance", by, is_confirmed: false });
  return Object.entries(plan).map(([slot, group]) => [Number(slot), group]);
}

const confirmPlan = (plan) => (plan.length > 0 ? `Migrate ${slotCount(plan.length)}` : "Close");

function effectOf(plan) {
  if (plan.length === 0) return "No slot has to migrate.";
  const received = new Map();
  for (const [, group] of plan) received.set(group, (received.get(group) ?? 0) + 1);
  const lines = [...received].map(([group, count]) => `Group ${group} receives ${slotCount(count)}.`);
  return `${lines.join("\n")}\n${NO_DOWNTIME}`;
}

const dialogs = {
  "add-servers": () => ask({
    title: "Add servers",
    confirm: "Add",
    fields: [field("Addresses, host:port, one per line", input("addrs", "textarea", ""))],
    effect: () => (productOf().groups.length === 0
      ? "Each primary becomes a group with its replicas. The slots are spread evenly; if one of the servers has keys, it gets all slots."
      : "Each primary becomes a group with its replicas. It gets no slots until you rebalance or migrate some."),
    order: () => ({ order: "add_servers", addrs: value("addrs").split(/[\s,]+/).filter(Boolean) }),
  }),
  "remove-group": ({ group }) => removeGroup(productOf(), groupOf(group)),
  "cancel-drain": ({ group }) => ask({
    title: `Keep group ${group}`,
    confirm: "Keep the group",
    effect: () => `The drain ends, and its migrations are cancelled. Slots that have migrated stay in their new groups. ${WAY_BACK}`,
    order: () => ({ order: "cancel_drain", group: Number(group) }),
  }),
  "add-replica": ({ group }) => {
    const primary = groupOf(group).servers[0]?.addr;
    ask({
      title: `Add a ${primary ? "replica" : "server"} to group ${group}`,
      confirm: "Add",
      fields: [field("Address, host:port", input("addr", "text", "")), field("Data center (optional)", input("datacenter", "text", "", { required: false }))],
      effect: () => (primary
        ? `The server copies the data of ${primary}. If it has keys, they are deleted, and you are asked first.`
        : "The server becomes the primary of the group, and keeps its data."),
      order: () => ({ order: primary ? "add_replica" : "add_server", group: Number(group), addr: value("addr"), datacenter: value("datacenter") }),
    });
  },
  assign: ({ group }) => assign(productOf(), groupOf(group)),
  maintain: ({ group, addr }) => maintain(groupOf(group), addr),
  "maintain-machine": ({ name }) => maintainMachine(name),
  drill: ({ group }) => drill(groupOf(group), send),
  "replica-reads": ({ group }) => replicaReads(groupOf(group)),
  remedy: ({ text, label, order: json }) => {
    const order = JSON.parse(json);
    // Its own dialog shows the plan first.
    return order.order === "rebalance" ? dialogs.rebalance() : remedy(text, label, order);
  },
  "remove-server": ({ group, addr }) => ask({
    title: `Remove ${addr}`,
    confirm: "Remove",
    effect: () => `Group ${group} no longer uses the server. The server keeps running and keeps its data.`,
    order: () => ({ order: "remove_server", group: Number(group), addr }),
  }),
  promote: ({ group, addr }) => ask({
    title: `Promote ${addr}`,
    confirm: "Promote",
    effect: () => {
      const { addr: old, error } = groupOf(group).servers[0];
      return error
        ? `${old} does not answer. ${addr} becomes the primary at once. Writes that it has not received are lost.`
        : `Requests to group ${group} wait until ${addr} has received all writes of ${old}, usually some milliseconds. Then ${addr} is the primary, and the other servers replicate it.`;
    },
    order: () => ({ order: "promote", group: Number(group), addr }),
  }),
  synchronize: ({ addr }) => ask({
    title: `Synchronize ${addr}`,
    confirm: "Synchronize",
    effect: () => isFirst(addr)
      ? "The server becomes a primary again, as the product expects."
      : "The server replicates the primary of its group. Data that the primary does not have is lost.",
    order: () => ({ order: "synchronize", addr }),
  }),
  migrate: ({ group, target }) => {
    const source = groupOf(group);
    const others = targetsFor(productOf(), source.id);
    const idle = idleSlots(source);
    if (others.length === 0) return inform("There is no other group", "Add a server first. It becomes a new group.");
    if (idle.length === 0) return inform(`Migrate slots of group ${group}`, "All its slots are migrating already.");
    const first = target ? others.find(({ id }) => id === Number(target)) : others[0];
    if (!first) return inform(`Group ${target} cannot receive slots`, "It has no server, or it is being removed.");
    const half = Math.min(idle.length, Math.max(1, Math.round((sizeOf(source) - sizeOf(first)) / 2)));
    const count = () => Math.min(Number(value("count")), idle.length);
    return ask({
      title: `Migrate slots of group ${group}`,
      confirm: "Migrate",
      fields: [field("To", choice("target", others, first.id)), field("Slots", input("count", "number", half, { min: 1, max: idle.length }))],
      effect: () => {
        const to = others.find(({ id }) => id === Number(value("target")));
        return `Then group ${group} has ${sizeOf(source) - count()} slots and group ${to.id} has ${sizeOf(to) + count()}. ${NO_DOWNTIME}`;
      },
      check: () => ({ order: "check_migrations", slots: idle.slice(0, count()).map((slot) => [slot, Number(value("target"))]), allow: allowed() }),
      order: () => ({ order: "migrate_some", source: source.id, target: Number(value("target")), count: count(), allow: allowed() }),
    });
  },
  rebalance: async () => {
    const by = select("by", [
      ["slots", "number of slots"], ["keys", "number of keys"], ["memory", "memory"], ["load", "load of the next 3 seconds"],
    ], "slots");
    let plan = await planOf(by.value);
    // The plan that was shown: a new one could differ.
    const withPlan = (order) => () => (plan?.length > 0 ? { order, slots: plan, allow: allowed() } : null);
    const question = {
      title: "Rebalance",
      confirm: confirmPlan(plan),
      fields: [field("Same share for all groups:", by)],
      effect: () => (plan ? effectOf(plan) : "Planning…"),
      check: withPlan("check_migrations"),
      order: withPlan("migrate"),
    };
    const showPlan = (made) => {
      plan = made;
      question.confirm = confirmPlan(made ?? []);
      refresh();
      byId("dialog-confirm").disabled = !made;
    };
    by.addEventListener("change", async () => {
      const wanted = by.value;
      const isWanted = () => by.isConnected && by.value === wanted;
      showPlan(null);
      try {
        const made = await planOf(wanted);
        if (!isWanted()) return;
        showPlan(made);
        check();
      } catch (error) {
        if (isWanted()) showRefusal(error.message);
      }
    });
    ask(question);
  },
  limit: () => ask({
    title: "Limit the rate of migrations",
    confirm: "Limit",
    effect: () => "The limit applies to each migration. A lower rate leaves more capacity for clients.",
    fields: [field("Keys per second (0: no limit)", input("keys", "number", 0, { min: 0 })), field("Megabytes per second (0: no limit)", input("megabytes", "number", 0, { min: 0 }))],
    order: () => ({ order: "limit_migrations", keys_per_second: Number(value("keys")), bytes_per_second: Number(value("megabytes")) * 1048576 }),
  }),
  pause: () => ask({
    title: "Pause all migrations",
    confirm: "Pause",
    effect: () => "Clients can still use all keys. A copy stores the changes meanwhile. Without one, keys that clients use still move.",
    order: () => ({ order: "pause_migrations", is_paused: true }),
  }),
  resume: () => ask({ title: "Resume all migrations", confirm: "Resume", effect: () => NO_DOWNTIME, order: () => ({ order: "pause_migrations", is_paused: false }) }),
  "cancel-migration": ({ slots, source, target }) => ask({
    title: `Cancel the migration from group ${source} to group ${target}`,
    confirm: "Cancel migration",
    effect: () => `Slots ${slots} stay in group ${source}. ${WAY_BACK} ${NO_DOWNTIME}`,
    order: () => ({ order: "cancel_migrations", slots: slotNumbers(slots) }),
  }),
  "cancel-all": () => ask({
    title: "Cancel all migrations",
    confirm: "Cancel all migrations",
    effect: () => `All slots stay in their groups. ${WAY_BACK} ${NO_DOWNTIME}`,
    order: () => ({ order: "cancel_migrations", slots: Array.from({ length: 1024 }, (_, slot) => slot) }),
  }),
  "add-rules": addRules,
  "remove-rule": removeRule,
  "suggest-rules": () => suggestRules(send),
  "add-sentinels": () => ask({
    title: "Add Sentinels",
    confirm: "Add",
    fields: [field("Addresses, host:port, one per line", input("addrs", "textarea", ""))],
    effect: () => "They monitor the primaries of all groups and replace dead ones.",
    order: () => ({ order: "add_sentinels", addrs: value("addrs").split(/[\s,]+/).filter(Boolean) }),
  }),
  "resync-sentinels": () => ask({
    title: "Configure all Sentinels again",
    confirm: "Configure",
    effect: () => "All Sentinels get the primaries of all groups and the settings of this dashboard. All proxies get the list of Sentinels.",
    order: () => ({ order: "resync_sentinels" }),
  }),
  "remove-sentinel": ({ addr, isDown }) => ask({
    title: `Remove the Sentinel ${addr}`,
    confirm: "Remove",
    effect: () => (isDown
      ? "The Sentinel does not answer. It must not start again with its old configuration."
      : "The Sentinel no longer monitors the groups. Without any Sentinel, the dashboard itself watches the primaries."),
    order: () => ({ order: "remove_sentinel", addr, is_forced: Boolean(isDown) }),
  }),
  "remove-proxy": ({ token, addr, isDown }) => ask({
    title: `Remove the proxy ${addr}`,
    confirm: "Remove",
    fields: [field("When", select("when", [
      // A proxy that does not answer can neither be stopped nor drained.
      ...(isDown ? [] : [["now", "now"], ["drain", "when its clients have left"]]), ["force", "its process has ended already"],
    ], isDown ? "force" : "now"))],
    effect: () => ({
      now: "The proxy finishes its requests and stops. Its clients have to connect to another one.",
      drain: "New clients do not find the proxy any more. It serves the others, and stops when the last one has left.",
      force: "The proxy is removed even if it does not answer. If its process still runs, writes can be lost.",
    })[value("when")],
    order: () => (value("when") === "drain" ? { order: "drain_proxy", token } : { order: "remove_proxy", token, is_forced: value("when") === "force" }),
  }),
};

/** Opens a dialog, or shows why it is not possible. */
async function run(action, data) {
  try {
    if (productOf().outdated_for != null) throw new Error("the dashboards have no contact with the coordinator, so nothing can be changed");
    await dialogs[action](data);
  } catch (error) {
    inform("This is not possible", sentence(error.message));
  }
}

/** Connects the buttons. `execute` sends an order. */
export function startActions(product, execute) {
  productOf = product;
  send = execute;
  document.addEventListener("click", (event) => {
    const { action, ...data } = event.target.closest?.("button[data-action]")?.dataset ?? {};
    if (action) run(action, data);
  });
  startDialog(execute);
  startDragging();
}

/** Dragging the title of a group to another card opens the dialog for a migration. */
function startDragging() {
  const cardOf = (event) => event.target.closest?.(".group");
  const mark = (target) => {
    for (const card of document.querySelectorAll(".group")) card.classList.toggle("target", card === target);
  };
  let source = null;
  document.addEventListener("dragstart", (event) => {
    const card = event.target.closest?.(".handle") ? cardOf(event) : null;
    source = card?.dataset.group ?? null;
    if (!card) return;
    event.dataTransfer.effectAllowed = "move";
    event.dataTransfer.setData("text/plain", `group ${source}`);
    event.dataTransfer.setDragImage(card, 10, 10);
  });
  document.addEventListener("dragover", (event) => {
    const card = cardOf(event);
    const isTarget = source && card && card.dataset.group !== source;
    mark(isTarget ? card : null);
    if (isTarget) event.preventDefault();
  });
  document.addEventListener("drop", (event) => {
    const card = cardOf(event);
    mark(null);
    if (!card || !source) return;
    event.preventDefault();
    run("migrate", { group: source, target: card.dataset.group });
  });
  document.addEventListener("dragend", () => {
    source = null;
    mark(null);
  });
}
