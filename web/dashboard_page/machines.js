// What runs on each machine, what its loss would cost, and its maintenance.

import { ask } from "./dialog.js";
import { address, badge, button, cell, element, labelled, showChildren } from "./elements.js";
import * as numbers from "./numbers.js";
import { costText, lastSafety, readSafety } from "./safety.js";
import { fixed, plural } from "./texts.js";

/** @typedef {{ addr: string, role: string, isDown: boolean, memory: number, isInMaintenance?: boolean }} Process */

/**
 * The machine of an address, by the rule of `machine_of` in `core/routing`.
 * @param {string} addr
 */
function machineOf(addr) {
  const host = addr.replace(/^\w+:\/\//, "").replace(/:\d+$/, "").replace(/[[\]]/g, "").toLowerCase();
  return addr.startsWith("/") || ["127.0.0.1", "::1"].includes(host) ? "localhost" : host;
}

/**
 * @param {import("./product.js").Product} product
 * @returns {Process[]}
 */
function processesOf({ groups, proxies, leader, dashboards = [] }) {
  const servers = groups.flatMap((group) => group.servers.map(({ addr, error, memory, is_in_maintenance: isInMaintenance }, place) =>
    ({ addr, role: place === 0 ? "primary" : "replica", isDown: Boolean(error), memory, isInMaintenance })));
  const { coordinator, members = [] } = lastSafety() ?? {};
  return [
    ...servers,
    ...proxies.map(({ admin_addr: addr, error, memory }) => ({ addr, role: "proxy", isDown: Boolean(error), memory })),
    ...[...new Set([leader, ...dashboards])].map((addr) => ({ addr, role: "dashboard", isDown: false, memory: 0 })),
    ...members.map(({ addr, answers }) => ({ addr, role: `${coordinator} member`, isDown: answers === false, memory: 0 })),
  ];
}

/** @param {import("./product.js").Product} product */
export function showMachines(product) {
  /** @type {Map<string, Process[]>} */
  const machines = new Map();
  for (const process of processesOf(product)) {
    const name = machineOf(process.addr);
    machines.set(name, [...machines.get(name) ?? [], process]);
  }
  const sorted = [...machines].sort(([a], [b]) => a.localeCompare(b, "en", { numeric: true }));
  showChildren(fixed("machines"), sorted.map(([name, processes]) => machineRow(name, processes)));
}

/**
 * @param {string} name
 * @param {Process[]} processes
 */
function machineRow(name, processes) {
  const servers = processes.filter(({ role }) => ["primary", "replica"].includes(role));
  const isInMaintenance = servers.length > 0 && servers.every((server) => server.isInMaintenance);
  const down = processes.filter(({ isDown }) => isDown).length;
  const roles = [...new Set(["primary", "replica", ...processes.map(({ role }) => role)])];
  const counts = roles.map((role) => ({ role, count: processes.filter((process) => process.role === role).length }));
  const runs = counts.filter(({ count }) => count > 0).map(({ role, count }) => plural(count, role)).join(", ");
  const memory = processes.reduce((sum, process) => sum + process.memory, 0);
  const loss = lastSafety()?.machines.find((machine) => machine.name === name)?.loss;
  const canMaintain = servers.length > 0 && down < processes.length && !isInMaintenance;
  return element("tr",
    labelled("State", stateOf(down, processes.length, isInMaintenance)), address(name), labelled("Runs", runs),
    cell("Memory", down > 0 || memory === 0 ? "–" : numbers.bytes(memory)),
    labelled("If it is lost", down === processes.length ? "–" : costText(loss)),
    element("td", canMaintain ? button("Maintenance", "maintain-machine", { name }) : ""));
}

/**
 * @param {number} down the processes that do not answer
 * @param {number} all
 * @param {boolean} isInMaintenance
 */
function stateOf(down, all, isInMaintenance) {
  if (down === all) return badge("✕ down", "bad");
  if (isInMaintenance) return badge("in maintenance", "warn");
  return down > 0 ? badge(`▲ ${down} down`, "warn") : badge("up", "good");
}

/**
 * Opens the dialog that takes all servers of a machine out of use, as `keyway admin maintenance` does.
 * @param {string} name
 */
export function maintainMachine(name) {
  ask({
    title: `Maintenance of ${name}`,
    confirm: "Take out of use",
    effect: () => "Its primaries are replaced by replicas, and no write is lost. Then you can restart the machine. "
      + "The clients of its proxy reconnect when it stops, and its servers return as replicas.",
    async execute(send) {
      // The product may have changed while the dialog was open.
      const machine = (await readSafety()).machines.find((one) => one.name === name);
      if (!machine) throw new Error("the product no longer has this machine");
      if (machine.maintenance_obstacle) throw new Error(`do not stop ${name}: ${machine.maintenance_obstacle}`);
      const results = [];
      const refusals = [];
      // A machine that shuts down stops all servers, so one refusal must not keep the other primaries there.
      for (const addr of machine.servers) {
        try {
          results.push(await send({ order: "maintain", addr }));
        } catch (error) {
          refusals.push(/** @type {Error} */ (error).message);
        }
      }
      if (refusals.length > 0) {
        throw new Error(`do not stop ${name}: ${refusals.join("; ")}. ${results.length} of its servers are in maintenance until they restart`);
      }
      return `${results.join("\n")}\nAll servers of ${name} can be stopped now`;
    },
  });
}
