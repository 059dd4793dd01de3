// The state of the product, as `/api/keyway/product` reports it. `control/admin_api/src/product.rs` describes the fields.

import { slotNumbers } from "./ranges.js";

/**
 * @typedef {{ order: string, [field: string]: unknown }} Order
 * @typedef {{ addr: string, error: ?string, keys: number, memory: number, memory_max: number, memory_growth?: ?number, serves_reads: boolean, is_in_maintenance?: boolean }} Server
 * @typedef {{ id: number, slots: string, is_draining?: boolean, servers: Server[] }} Group
 * @typedef {{ has_tls: boolean, tls_port: ?number, needs_certificate: boolean, needs_password: boolean, user: ?string }} ClientPort
 * @typedef {{ addr: string, admin_addr: string, client_port?: ?ClientPort, error: ?string, ops: number, clients: number, memory: number }} Proxy
 * @typedef {(path: string, order?: object) => Promise<unknown>} Request
 * @typedef {{ label: string, order: Order }} Remedy
 * @typedef {{ kind: string, text: string, is_warning: boolean, group?: ?number, remedy?: ?Remedy, choices?: Remedy[] }} Problem
 * @typedef {{ title: string, effect: string, advice: string, is_outage: boolean, problems: number[] }} Incident
 * @typedef {{ time: number, reason: string }} Failure
 * @typedef {{ keys: number, bytes: number, is_copied: boolean }} Backup
 * @typedef {{ time: number, user: string, action: string, error?: string, is_queued?: boolean }} ProductEvent
 */

/**
 * @typedef {object} Failover
 * @property {number} time
 * @property {number} group
 * @property {string} old
 * @property {string} new
 * @property {number} lost_bytes
 * @property {boolean} is_loss_unknown
 */

/**
 * @typedef {object} Product
 * @property {string} product_name
 * @property {Group[]} groups
 * @property {Proxy[]} proxies
 * @property {string} [client_addr]
 * @property {string} leader
 * @property {string[]} [dashboards]
 * @property {{ replica: ?string }[]} [silent_primaries]
 * @property {string} offline
 * @property {{ target: number }[]} migrations
 * @property {string[]} problems
 * @property {Problem[]} [details]
 * @property {Incident[]} [incidents]
 * @property {string} [failover]
 * @property {string} [durability]
 * @property {Failover[]} [failovers]
 * @property {number} [last_backup]
 * @property {{ last: ?Backup, failure: ?Failure, proven_restore: ?number, restore_failure: ?Failure }} [backups]
 * @property {unknown[]} sentinels
 */

export const SLOTS = 1024;

/** The stored name of a product that nobody has named. The tokens of Codis depend on it. */
const DEFAULT_NAME = "codis-demo";

/**
 * The name beside "Keyway". Empty if it would say nothing more.
 * @param {Product} product
 */
export const shownName = ({ product_name: name }) => ([DEFAULT_NAME, "keyway"].includes(name) ? "" : name);

/** @param {Group} [group] */
export const sizeOf = (group) => slotNumbers(group?.slots ?? "").length;

/**
 * The other groups that can receive slots of this one.
 * @param {Product} product
 * @param {number} source
 */
export const targetsFor = (product, source) =>
  product.groups.filter((group) => group.id !== source && group.servers.length > 0 && !group.is_draining);

/**
 * The problems and warnings. During an upgrade, the leader may be a dashboard that only reports texts.
 * @param {Product} product
 * @returns {Problem[]}
 */
export const problemsOf = ({ details, problems }) => details ?? problems.map((text) => ({ kind: "", text, is_warning: false }));
