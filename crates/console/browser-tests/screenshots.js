// Writes the screenshots for the manual: a shop's traffic, and a failover under load. It takes about two minutes.

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";

import { launch, openTab, waitForText } from "./support/browser.js";
import { Client } from "./support/client.js";
import { Group } from "./support/group.js";
import { Shop } from "./support/shop.js";

const dir = process.argv[2];
const [group, browser] = await Promise.all([Group.start(), launch()]);
const clients = [];
let isTrading = true;

async function connect(language) {
  clients.push(await Client.connect(group.state.proxy.remoting, language));
  return clients.at(-1);
}

async function trade(shop) {
  while (isTrading) {
    const orders = Math.round(20 + 6 * Math.sin(performance.now() / 7_000) + 4 * Math.random());
    // A failover may fail a pull, and the next round repeats it.
    await Promise.all([shop.trade(orders).catch(() => {}), delay(200)]);
  }
}

async function save(page, name) {
  await page.screenshot({ path: join(dir, `${name}.png`), fullPage: page.viewportSize().width > 600 });
  console.log(join(dir, `${name}.png`));
}

/** Saves the page at `url` for each variant: a suffix for the file's name, and the options of the tab. */
async function capture(name, url, variants = { "": {} }) {
  for (const [suffix, options] of Object.entries(variants)) {
    const page = await openTab(browser, { deviceScaleFactor: 1.5, ...options });
    await page.goto(url);
    await save(page, name + suffix);
    await page.close();
  }
}

const VARIANTS = { "": {}, "-zh": { locale: "zh-CN" }, "-dark": { colorScheme: "dark" }, "-phone": { width: 390 } };

/** The pauses spread the faults over the graph. */
async function captureDemo() {
  const page = await openTab(browser);
  const leader = async () => (await waitForText(page, "h1", /^(n\d) leads/))[1];
  const click = async (name, pauseMs) => {
    await page.getByRole("button", { name, exact: true }).click();
    await delay(pauseMs);
  };
  await page.goto(group.state.demo);
  await delay(8_000);
  const paused = await leader();
  await click(`Pause ${paused}`, 7_000);
  await click(`Resume ${paused}`, 10_000);
  const killed = await leader();
  await click(`Kill ${killed}`, 6_000);
  await capture("demo", group.state.demo, VARIANTS);
  await click(`Start ${killed}`, 0);
  await page.close();
}

async function captureConsole(shop) {
  const [{ url }] = await group.healthy();
  await capture("overview", url, VARIANTS);
  const pages = {
    timeline: "timeline",
    node: "nodes/n0",
    topics: "topics",
    topic: "topics?name=orders",
    groups: "groups",
    group: "groups?name=analytics",
    message: `messages?topic=orders&id=${shop.order.id}`,
    why: `why?key=${shop.order.key}`,
    "dead-letters": "dlq?group=billing",
    clients: "clients",
  };
  for (const [name, path] of Object.entries(pages)) await capture(name, url + path);
}

try {
  mkdirSync(dir, { recursive: true });
  const shop = await Shop.seed(connect);
  await captureDemo();
  const trading = trade(shop);
  await delay(35_000);
  const [leader] = await group.healthy();
  await group.kill(leader);
  await delay(3_000);
  group.startNode(leader);
  await delay(25_000);
  await captureConsole(shop);
  isTrading = false;
  await trading;
} finally {
  isTrading = false;
  clients.forEach((client) => client.close());
  await Promise.all([browser.close(), group.stop()]);
}
