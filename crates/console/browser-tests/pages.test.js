// Every page of the console: accessibility, layout, keyboard use, live updates and reverse proxies.

import assert from "node:assert/strict";
import { test } from "node:test";

import { assertSound, keyboardProblems, overflowProblems, waitForText } from "./support/browser.js";
import { englishTexts } from "./support/english.js";
import { start } from "./support/fixture.js";
import { reverseProxy, serve } from "./support/servers.js";
import { Shop } from "./support/shop.js";

const { group, open, connect } = await start();
const [leader, follower] = await group.healthy();
const shop = await Shop.seed((language) => connect(leader, language));

/** Each page, a text that shows that it has its content, and its status. */
const PAGES = [
  ["", "RaftNode00"],
  ["cluster", "RaftCluster"],
  ["timeline", leader.id],
  [`nodes/${leader.id}`, "transferLeader"],
  ["configuration?q=flush", "flushDiskType"],
  ["topics", "shipments"],
  ["topics?name=orders", "fulfillment"],
  ["groups", "analytics"],
  ["groups?name=analytics", "@analytics"],
  ["groups?name=analytics&topic=orders&to=time&time=2020-01-01T00:00:00", "resetOffsetByTime"],
  ["messages", "payments"],
  ["messages?topic=orders", "SKU-"],
  [`messages?topic=orders&id=${shop.order.id}`, shop.order.key],
  [`messages?key=${shop.order.key}`, shop.order.id],
  ["messages/tail?topic=orders", "SKU-"],
  ["messages/send?topic=orders", "sendMessage"],
  ["messages?topic=Missing", "Trireme", 404],
  ["why", "why"],
  [`why?key=${shop.order.key}`, "analytics"],
  ["dlq", "billing"],
  ["dlq?group=billing", "order-48[^]*EUR"],
  ["clients", "@checkout"],
  ["usage", "orders"],
  ["access", "access"],
  ["topics?name=Missing", "Missing", 404],
  ["no/such/page", "Trireme", 404],
];

// axe-core is slow, so it runs on two of the combinations, which between them have each width, language and
// color scheme. The layout is checked in all four combinations of width and language.
for (const [locale, colorScheme, width, otherWidth] of [
  ["en-US", "dark", 390, 1440],
  ["zh-CN", "light", 1440, 390],
]) {
  test(`every page in ${locale}`, async (t) => {
    const page = await open(t, "about:blank", { locale, colorScheme, width });
    for (const [path, content, status = 200] of PAGES) {
      await t.test(`/ui/${path} in ${locale}, ${colorScheme}`, async () => {
        page.problems.length = 0;
        await shop.sendHeartbeats();
        await page.setViewportSize({ width, height: 900 });
        assert.equal((await page.goto(follower.url + path)).status(), status);
        await waitForText(page, "body", new RegExp(content));
        assert.equal(await page.getAttribute("html", "lang"), locale === "en-US" ? "en" : "zh-CN");
        await assertSound(page);
        if (locale === "zh-CN") assert.deepEqual(await englishTexts(page), []);
        else assert.notDeepEqual(await englishTexts(page), []);
        await page.setViewportSize({ width: otherWidth, height: 900 });
        await page.locator("details").evaluateAll((all) => all.forEach((details) => (details.open = true)));
        assert.deepEqual(await overflowProblems(page), []);
        if (locale === "en-US") assert.deepEqual(await keyboardProblems(page), []);
      });
    }
  });
}

test("the skip link and the navigation work by keyboard, and the chosen language is remembered", async (t) => {
  const page = await open(t, `${follower.url}topics?name=orders`);
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await page.locator("main:focus").waitFor();
  await page.getByRole("link", { name: "中文" }).press("Enter");
  await page.getByRole("link", { name: "浏览消息" }).waitFor();
  await page.getByRole("navigation", { name: "页面" }).getByRole("link", { name: "死信" }).press("Enter");
  await waitForText(page, "h1", /死信/);
});

test("a live update keeps the focus, the typed text and the caret", async (t) => {
  const page = await open(t, `${follower.url}topics`);
  await page.getByRole("searchbox").pressSequentially("half typd");
  await page.keyboard.press("ArrowLeft");
  await (await connect(leader)).createTopic("appeared");
  await waitForText(page, "main", /appeared/);
  await page.keyboard.type("e");
  assert.equal(await page.getByRole("searchbox").inputValue(), "half typed");
});

test("a live update that adds a group above a form keeps the text in the form", async (t) => {
  const page = await open(t, `${follower.url}topics?name=appeared`);
  const field = page.locator("[name=confirm]");
  await page.locator("details").evaluateAll((all) => all.forEach((details) => (details.open = true)));
  await field.pressSequentially("appe");
  const client = await connect(leader);
  await client.send("appeared", "first");
  await client.subscribe("10.0.4.90@newcomer", "newcomer", "appeared");
  await client.commit("newcomer", "appeared", 0, 0);
  await waitForText(page, "main", /newcomer/);
  await page.keyboard.type("ared");
  assert.equal(await field.inputValue(), "appeared");
});

test("links, assets, live updates and forms work behind a reverse proxy with a path prefix", async (t) => {
  const strays = [];
  const root = `http://127.0.0.1:${await serve(t, reverseProxy("/ops/mq", follower.http, strays))}/ops/mq/ui`;
  const page = await open(t, root);
  assert.equal(page.url(), `${root}/`);
  await page.waitForResponse((response) => response.request().resourceType() === "fetch" && response.ok());
  for (const path of [
    `nodes/${leader.id}`,
    "no/such/page",
    "groups?name=billing",
    "why?id=" + shop.order.id,
    "topics",
  ]) {
    await page.goto(`${root}/${path}`);
    const targets = await page.locator("a[href]:not([href^='//']), form").evaluateAll((all) => {
      return all.map(
        (element) =>
          new URL(element.getAttribute("href") ?? element.getAttribute("action") ?? "", document.baseURI).href,
      );
    });
    assert.deepEqual(
      targets.filter((url) => !url.startsWith(`${root}/`)),
      [],
    );
  }
  await page.locator("details").evaluateAll((all) => all.forEach((details) => (details.open = true)));
  await page.locator("form[action='do/create-topic'] [name=name]").fill("proxied");
  await page.keyboard.press("Enter");
  await page.waitForURL(`${root}/result?*`);
  await waitForText(page, "main", /updateTopic.*proxied/);
  await assertSound(page);
  assert.deepEqual(strays, []);
});
