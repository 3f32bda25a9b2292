// Writes the screenshots for the manual: the demo after two failovers, and the console of a busy shop.
//
// The delays shape the graphs. Together they take about three minutes.

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";

import { launch, openTab } from "./support/browser.js";
import { Client } from "./support/client.js";
import { Group } from "./support/group.js";
import { Shop } from "./support/shop.js";

/** A suffix for the file's name, and the options of the tab. */
const VARIANTS = { "": {}, "-zh": { locale: "zh-CN" }, "-dark": { colorScheme: "dark" }, "-phone": { width: 390 } };
const HEIGHT_MAX = 1_200;

const dir = process.argv[2];
process.env.FONTCONFIG_FILE = join(import.meta.dirname, "support/fonts.conf");
const browser = await launch();

/** Saves each variant of the page at `url`. Without JavaScript, they all keep showing the moment they loaded. */
async function capture(name, url, variants = { "": {} }) {
  const tabs = [];
  for (const [suffix, options] of Object.entries(variants)) {
    const page = await openTab(browser, { deviceScaleFactor: 1.5, javaScriptEnabled: false, ...options });
    tabs.push([join(dir, `${name}${suffix}.png`), page]);
  }
  await Promise.all(tabs.map(([, page]) => page.goto(url)));
  for (const [path, page] of tabs) {
    const { width, height } = await page.locator("body").boundingBox();
    await page.screenshot({ path, fullPage: true, clip: { x: 0, y: 0, width, height: Math.min(height, HEIGHT_MAX) } });
    await page.close();
    console.log(path);
  }
}

/** Repeats `step` at most once per interval until `scene` has finished. A failover may fail a step. */
async function repeatDuring(intervalMs, step, scene) {
  let isOver = false;
  const repeat = async () => {
    while (!isOver) await Promise.all([step().catch(() => {}), delay(intervalMs)]);
  };
  await Promise.all([repeat(), scene().finally(() => (isOver = true))]);
}

async function captureDemo(group) {
  const url = group.state.demo;
  const visit = async () => (await fetch(url)).text();
  // A browser would take processor time from the group, and that would show in the graph.
  const click = async ({ id }, action) => {
    const [, token, generation] = (await visit()).match(`value="(\\w+)">[^>]*value="${id}">[^>]*value="(\\d+)"`);
    await fetch(`${url}node`, {
      method: "POST",
      body: new URLSearchParams({ token, node: id, generation, do: action }),
    });
  };
  await repeatDuring(1_000, visit, async () => {
    await delay(12_000);
    const [paused] = await group.healthy();
    await click(paused, "pause");
    await delay(6_000);
    await click(paused, "resume");
    await delay(8_000);
    await click((await group.healthy())[0], "kill");
    await delay(6_000);
    await capture("demo", url, VARIANTS);
  });
}

async function captureConsole(group) {
  const clients = [];
  const connect = async (language) =>
    clients[clients.push(await Client.connect(group.state.proxy.remoting, language)) - 1];
  const shop = await Shop.seed(connect);
  const trade = () => shop.trade(Math.round(20 + 6 * Math.sin(performance.now() / 9_000) + 4 * Math.random()));
  const pages = {
    timeline: "timeline",
    node: "nodes/n0?minutes=2",
    topics: "topics",
    topic: "topics?name=orders",
    groups: "groups",
    group: "groups?name=analytics",
    message: `messages?topic=orders&id=${shop.order.id}`,
    why: `why?key=${shop.order.key}`,
    "dead-letters": "dlq?group=billing",
    clients: "clients",
  };
  await repeatDuring(200, trade, async () => {
    await delay(90_000);
    // A killed node would lose its share of the charts, which it keeps in memory.
    const [leader] = await group.healthy();
    group.signal(leader, "SIGSTOP");
    await delay(2_000);
    group.signal(leader, "SIGCONT");
    await shop.sendHeartbeats();
    await delay(35_000);
    const [{ url }] = await group.healthy();
    // The first request makes the console fetch the other nodes' rates.
    await fetch(url);
    await delay(1_000);
    await capture("overview", `${url}?minutes=2`, VARIANTS);
    for (const [name, path] of Object.entries(pages)) await capture(name, url + path);
  }).finally(() => clients.forEach((client) => client.close()));
}

mkdirSync(dir, { recursive: true });
try {
  for (const scene of [captureDemo, captureConsole]) {
    const group = await Group.start();
    await scene(group).finally(() => group.stop());
  }
} finally {
  await browser.close();
}
