// The demo page of `trireme up`: its buttons, its counts, and its looks in each state.

import assert from "node:assert/strict";
import { test } from "node:test";

import { assertSound, keyboardProblems, markDocument, overflowProblems, waitForText } from "./support/browser.js";
import { start } from "./support/fixture.js";
import { forgery, serve } from "./support/servers.js";
import { eventually } from "./support/wait.js";

const { group, open } = await start();
const HEALTHY = /^(n\d) leads; the group survives 1 failure/;

const button = (page, name) => page.getByRole("button", { name, exact: true });
const count = async (page, id) => Number((await page.textContent(`#${id}`)).replaceAll(",", ""));
const pids = () => group.nodes.map((node) => node.pid);

async function waitForSends(page) {
  const before = await count(page, "acknowledged");
  await eventually("acknowledged sends", async () => (await count(page, "acknowledged")) > before + 100);
}

test("the demo kills, pauses and restarts the leader, and nothing is lost", async (t) => {
  const page = await open(t, group.state.demo);
  const assertNotReloaded = await markDocument(page);
  await waitForSends(page);
  for (const [fault, state, repair] of [["Kill", /down/, "Start"], ["Pause", /paused/, "Resume"], ["Restart"]]) {
    const [, id] = await waitForText(page, "h1", HEALTHY);
    await button(page, `${fault} ${id}`).click();
    await waitForText(page, "h1", new RegExp(`^(?!${id})n\\d leads`));
    await waitForSends(page);
    assert.match(
      await page.locator(".mark").first().textContent(),
      new RegExp(`${id} ${fault.slice(0, 4).toLowerCase()}`),
    );
    const [gap] = await waitForText(page, "#gap", /[\d.]+ m?s/);
    console.log(`${fault}: the longest gap between acknowledgements was ${gap}`);
    if (!repair) continue;
    await waitForText(page, `#${id}`, state);
    await button(page, `${repair} ${id}`).click();
  }
  await waitForText(page, "h1", HEALTHY);
  await button(page, "Pause sending").click();
  await waitForText(page, ".stats", /^0 not read yet/m);
  const acknowledged = await page.textContent("#acknowledged");
  await waitForText(page, ".stats", new RegExp(`^${acknowledged} read back`, "m"));
  assert.equal(await count(page, "lost"), 0);
  await assertNotReloaded();
  await assertSound(page);
  await page.setViewportSize({ width: 390, height: 844 });
  assert.deepEqual(await overflowProblems(page), []);
});

test("the demo works by keyboard, and a second tab in Chinese sees the quorum go", async (t) => {
  const page = await open(t, group.state.demo);
  const phone = await open(t, group.state.demo, { width: 390, locale: "zh-CN", colorScheme: "dark" });
  await waitForText(page, "h1", HEALTHY);
  assert.deepEqual(await keyboardProblems(page), []);
  await button(page, "Pause n0").press("Enter");
  await button(page, "Kill n1").press("Space");
  await waitForText(page, "h1", /^No quorum: 2 of 3 nodes are unavailable/);
  await waitForText(phone, "h1", /^没有多数派：3 个节点中有 2 个不可用/);
  await assertSound(phone);
  // The focus is still on the same button, which now starts the node.
  await button(page, "Start n1").waitFor();
  await page.keyboard.press("Space");
  await button(phone, "恢复 n0").click();
  await waitForText(page, "h1", HEALTHY);
});

test("a drained follower leaves no spare node, on the demo as on the console", async (t) => {
  const [leader, follower] = await group.healthy();
  const [demo, overview] = [await open(t, group.state.demo), await open(t, leader.url)];
  await waitForText(demo, "h1", HEALTHY);
  await group.admin("drain", follower.id);
  await waitForText(demo, `#${follower.id}`, /draining/);
  for (const page of [demo, overview]) await waitForText(page, "h1", /survives no more failures/);
  await group.admin("drain", follower.id, "--off");
});

test("a double click on the demo acts once, even if the button changes in between", async (t) => {
  const page = await open(t, group.state.demo);
  await waitForText(page, "h1", HEALTHY);
  await button(page, "Pause n2").click();
  await button(page, "Resume n2").waitFor();
  const posts = [];
  page.on("request", (request) => request.method() === "POST" && posts.push(request.postData()));
  await page.mouse.down({ clickCount: 2 });
  await page.mouse.up({ clickCount: 2 });
  await button(page, "Resume n2").click();
  await waitForText(page, "h1", HEALTHY);
  assert.equal(posts.length, 1);
});

test("the demo works without JavaScript, and links to the consoles", async (t) => {
  const page = await open(t, group.state.demo, { javaScriptEnabled: false });
  const before = pids();
  await button(page, "Restart n2").click();
  await eventually("a new process", () => ![null, before[2]].includes(pids()[2]));
  assert.equal(page.url(), group.state.demo);
  await page.getByRole("link", { name: "n0 console" }).click();
  await page.locator("#verdict").waitFor();
  assert.equal(page.url(), group.nodes[0].url);
});

test("another site cannot kill a node, even with a valid token", async (t) => {
  const page = await open(t, group.state.demo);
  const fields = await page.locator("#n0 form").evaluate((form) => [...new FormData(form)]);
  const before = pids();
  await page.goto(
    `http://127.0.0.1:${await serve(t, forgery(`${group.state.demo}node`, [...fields, ["do", "kill"]]))}/`,
  );
  const [response] = await Promise.all([page.waitForResponse(`${group.state.demo}node`), page.click("button")]);
  assert.equal(response.status(), 403);
  await group.healthy();
  assert.deepEqual(pids(), before);
});
