// Where applications connect: the URL, and lines to copy. The page never has the password.

import { element, showChildren, unbroken } from "./elements.js";
import { HOST_AND_PORT, fixed, plural, withCode } from "./texts.js";

/** @typedef {{ addr: string, host: string, port: string, hasTls: boolean, hasCertificate: boolean, hasPassword: boolean, user: ?string }} Endpoint */

const TLS_SCHEME = "rediss://";

/** As a string of Python, JavaScript or Go. */
const string = JSON.stringify;

/** @param {string} text as one word of a shell */
const word = (text) => (/^[\w.:-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

/**
 * The parts whose condition holds.
 * @param {string} separator
 * @param {(string | false | null)[]} parts
 */
const joined = (separator, parts) => parts.filter(Boolean).join(separator);

/** The line for each client. @type {Record<string, (endpoint: Endpoint) => string>} */
const LINES = {
  "redis-cli": ({ host, port, hasTls, hasCertificate, hasPassword, user }) => joined(" ", [
    `redis-cli -h ${word(host)} -p ${port}`,
    hasTls && "--tls --cacert ca.crt",
    hasCertificate && "--cert client.crt --key client.key",
    user && `--user ${word(user)}`,
    hasPassword && "--askpass",
  ]),
  "redis-py": ({ host, port, hasTls, hasCertificate, hasPassword, user }) => `redis.Redis(${joined(", ", [
    `host=${string(host)}, port=${port}`,
    hasTls && 'ssl=True, ssl_ca_certs="ca.crt"',
    hasCertificate && 'ssl_certfile="client.crt", ssl_keyfile="client.key"',
    user && `username=${string(user)}`,
    hasPassword && 'password=os.environ["REDIS_PASSWORD"]',
  ])})`,
  ioredis: ({ host, port, hasTls, hasCertificate, hasPassword, user }) => `new Redis({ ${joined(", ", [
    `host: ${string(host)}, port: ${port}`,
    hasTls && `tls: { ${joined(", ", [
      'ca: fs.readFileSync("ca.crt")',
      hasCertificate && 'cert: fs.readFileSync("client.crt"), key: fs.readFileSync("client.key")',
    ])} }`,
    user && `username: ${string(user)}`,
    hasPassword && "password: process.env.REDIS_PASSWORD",
  ])} })`,
  "go-redis": ({ addr, hasTls, hasCertificate, hasPassword, user }) => `redis.NewClient(&redis.Options{${joined(", ", [
    `Addr: ${string(addr)}`,
    hasTls && `TLSConfig: &tls.Config{${joined(", ", ["RootCAs: authorities", hasCertificate && "Certificates: certificates"])}}`,
    user && `Username: ${string(user)}`,
    hasPassword && 'Password: os.Getenv("REDIS_PASSWORD")',
  ])}})`,
};

const choice = /** @type {HTMLSelectElement} */ (fixed("connect-client"));

/**
 * @param {import("./product.js").Product} product
 * @returns {{ endpoint?: Endpoint, hint: string }}
 */
function endpointOf({ client_addr: balancer = "", proxies }) {
  const proxy = proxies.find(({ client_port: port }) => port) ?? proxies.find(({ error }) => !error);
  if (!proxy) return { hint: proxies.length > 0 ? "Unknown: no proxy answers." : "There is no proxy yet. Clients connect to proxies, not to servers." };
  const { client_port: needs } = proxy;
  const addr = balancer.replace(TLS_SCHEME, "") || proxy.addr;
  const [, host, port] = HOST_AND_PORT.exec(addr) ?? [];
  if (!host) return { hint: `Clients connect to ${addr}.` };
  const hasTls = balancer.startsWith(TLS_SCHEME) || Boolean(needs?.has_tls);
  const hasPassword = Boolean(needs?.needs_password);
  const endpoint = {
    addr, host: host.replace(/[[\]]/g, ""), port, hasTls, hasPassword,
    hasCertificate: hasTls && Boolean(needs?.needs_certificate), user: hasPassword ? needs?.user ?? null : null,
  };
  const hint = joined(" ", [
    balancer ? "This is the load balancer." : proxies.length > 1 && `This is one of ${plural(proxies.length, "proxy")}; \`client_addr\` names a load balancer.`,
    needs ? `Clients need ${hasPassword ? "a" : "no"} password.` : "It is unknown whether clients need a password.",
    hasTls && "`ca.crt` is the authority of the proxies' certificates.",
    !hasTls && Boolean(needs?.tls_port) && `The proxies have TLS on port ${needs?.tls_port}.`,
  ]);
  return { endpoint, hint };
}

/** @param {import("./product.js").Product} product */
export function showConnect(product) {
  const { endpoint, hint } = endpointOf(product);
  fixed("connect-lines").hidden = fixed("connect-choice").hidden = !endpoint;
  showChildren(fixed("connect-hint"), [element("span", ...withCode(hint))]);
  if (!endpoint) return;
  const { addr, hasTls, user } = endpoint;
  showChildren(fixed("connect-url"), [element("span", ...unbroken(`${hasTls ? "rediss" : "redis"}://${user ? `${encodeURIComponent(user)}@` : ""}${addr}`))]);
  showChildren(fixed("connect-line"), [element("span", ...unbroken(LINES[choice.value](endpoint)))]);
}

/**
 * Without HTTPS, a page may not write to the clipboard. The text is selected instead.
 * @param {HTMLElement} button
 */
async function copy(button) {
  const source = fixed(button.dataset.copy ?? "");
  try {
    await navigator.clipboard.writeText(source.textContent ?? "");
    button.textContent = "Copied";
  } catch {
    getSelection()?.selectAllChildren(source);
    button.textContent = "Selected";
  }
  button.addEventListener("blur", () => { button.textContent = "Copy"; }, { once: true });
}

/** @param {() => import("./product.js").Product} productOf */
export function startConnect(productOf) {
  choice.append(...Object.keys(LINES).map((name) => new Option(name)));
  choice.addEventListener("change", () => {
    // A selected text would not be replaced.
    getSelection()?.removeAllRanges();
    showConnect(productOf());
  });
  for (const button of /** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll("[data-copy]"))) {
    button.addEventListener("click", () => copy(button));
  }
}
