// Hostile text, forged and repeated forms, and users without permission.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { assertSound, keyboardProblems, overflowProblems, waitForText } from "./support/browser.js";
import { start } from "./support/fixture.js";
import { forgery, serve } from "./support/servers.js";
import { eventually } from "./support/wait.js";

const { group, open, connect } = await start();
const [leader, follower] = await group.healthy();
const client = await connect(leader);

/** Breaks out of attributes and of the elements that take raw text. It has no spaces, which separate keys. */
const MARKUP = `"'></title></textarea></pre><x-injected><script>alert(1)</script><img/src=x/onerror=alert(1)>`;
const RIGHT_TO_LEFT = "שלום_مرحبا";
const EMOJI = "👩‍👩‍👧🚣";
const OVERRIDE = "\u202e";
const HOSTILE = MARKUP + RIGHT_TO_LEFT + EMOJI + OVERRIDE + "end";
/** The override is shown as an escape, since it would reverse what follows. */
const SHOWN = HOSTILE.replace(OVERRIDE, "\\u{202e}");

const topicNames = async () => JSON.stringify(await group.admin("topicList"));

/** Goes to a page, and asserts that it shows `text` and that no markup from a user became part of it. */
async function assertShownAsText(page, path, text) {
  assert.equal((await page.goto(follower.url + path)).status(), 200, path);
  const content = await page.textContent("main");
  assert.ok(content.includes(text), `${path} lacks ${text}: ${content.slice(0, 2_000)}`);
  assert.ok(!content.includes(OVERRIDE), `${path} contains a bidirectional override`);
  assert.equal(await page.locator("x-injected, body script, [onerror]").count(), 0, path);
  assert.deepEqual([...(await overflowProblems(page)), ...page.problems], [], path);
}

test("markup, right-to-left text and emoji stay text in bodies, keys, tags, properties and client ids", async (t) => {
  await client.createTopic("hostile");
  await client.subscribe(HOSTILE, "readers", "hostile", HOSTILE);
  const message = await client.send("hostile", HOSTILE, { KEYS: HOSTILE, TAGS: HOSTILE, [HOSTILE]: HOSTILE });
  await client.deadLetter("readers", message);
  const page = await open(t, "about:blank", { width: 390 });
  const query = encodeURIComponent(HOSTILE);
  for (const path of ["", `&key=${query}`, `&q=${query}`].map((more) => `messages?topic=hostile${more}`)) {
    await assertShownAsText(page, path, MARKUP);
  }
  for (const path of ["dlq?group=readers", "groups?name=readers", "clients"])
    await assertShownAsText(page, path, MARKUP.slice(0, 40));
  for (const path of [`why?id=${message.id}`, `why?key=${query}`]) await assertShownAsText(page, path, "readers");

  await assertShownAsText(page, `messages?topic=hostile&id=${message.id}`, SHOWN);
  assert.equal(await page.getByRole("group", { name: "Body" }).textContent(), SHOWN);
  assert.equal(await page.getByRole("cell", { name: SHOWN, exact: true }).count(), 3);
  await assertSound(page);

  await page.goto(`${follower.url}topics?filter=${query}`);
  assert.equal(await page.getByRole("searchbox").inputValue(), HOSTILE);
  // A live update parses the page a second way.
  await page.goto(`${follower.url}clients`);
  await page.waitForResponse((response) => response.request().resourceType() === "fetch");
  assert.deepEqual([await page.locator("x-injected").count(), page.problems], [0, []]);
});

test("binary and 4 MiB bodies are cut short, and download unchanged", async (t) => {
  const page = await open(t, "about:blank", { width: 390 });
  const binary = Buffer.concat([Buffer.from(Array.from({ length: 256 }, (_, byte) => byte)), Buffer.from(MARKUP)]);
  for (const [body, text] of [
    [binary, "00 01 02 03"],
    [Buffer.alloc(4 << 20, MARKUP), "This is the first 64.00 KiB"],
  ]) {
    const { id } = await client.send("hostile", body);
    await assertShownAsText(page, `messages?topic=hostile&id=${id}`, text);
    assert.ok((await page.content()).length < 512 << 10);
    const [download] = await Promise.all([
      page.waitForEvent("download"),
      page.getByRole("link", { name: "Download body" }).click(),
    ]);
    assert.ok(body.equals(readFileSync(await download.path())));
  }
  await assertShownAsText(page, "messages?topic=hostile", "4.00 MiB");
  assert.ok((await page.content()).length < 64 << 10);
});

test("another site cannot submit a form, even with a valid token, and cannot frame the console", async (t) => {
  await client.createTopic("precious");
  const page = await open(t, `${follower.url}topics?name=precious`);
  const token = await page.locator("form[action='do/delete-topic'] [name=token]").inputValue();
  const action = `${follower.url}do/delete-topic`;
  const port = await serve(t, forgery(action, Object.entries({ token, name: "precious", confirm: "precious" })));
  // To a browser, the first is the same site as the console, and the second is not.
  for (const host of ["127.0.0.1", "localhost"]) {
    await page.goto(`http://${host}:${port}/`);
    const [response] = await Promise.all([page.waitForResponse(action), page.click("button")]);
    assert.equal(response.status(), 403);
    await page.waitForURL(action);
  }
  assert.match(await topicNames(), /precious/);

  await page.goto(`http://127.0.0.1:${port}/`);
  await page.evaluate(
    (src) =>
      new Promise((onload) => document.body.append(Object.assign(document.createElement("iframe"), { src, onload }))),
    follower.url,
  );
  assert.equal(await page.frames()[1].locator("#verdict").count(), 0);
});

for (const javaScriptEnabled of [true, false]) {
  test(`a double click resends a dead letter once, ${javaScriptEnabled ? "with" : "without"} JavaScript`, async (t) => {
    const name = `clickers-${javaScriptEnabled}`;
    await client.createGroup(name);
    await client.deadLetter(name, await client.send("precious", "letter"));
    const page = await open(t, `${follower.url}dlq?group=${name}`, { javaScriptEnabled });
    await page.locator("[name=id]").check();
    // Otherwise the broker itself would skip the second copy.
    await page.getByLabel("Even if resent before").check();
    // Each request reaches the node at once, but no response reaches the browser before the second click.
    const [requests, clicks] = [[], {}];
    const bothClicks = new Promise((resolve) => (clicks.done = resolve));
    await page.route("**/do/resend", async (route) => {
      requests.push(route.fetch({ maxRedirects: 0 }));
      const [response] = await Promise.all([requests.at(-1), bothClicks]);
      await route.fulfill({ response });
    });
    const { x, y } = await page.getByRole("button", { name: "Resend selected" }).boundingBox();
    await page.mouse.click(x + 10, y + 10);
    await eventually("the first request", () => requests.length === 1);
    await page.mouse.down({ clickCount: 2 });
    await page.mouse.up({ clickCount: 2 });
    await eventually("the second request", () => requests.length === (javaScriptEnabled ? 1 : 2));
    clicks.done();
    await page.getByText("1 resent, 0 already resent").waitFor();
    await Promise.all(requests);
    assert.equal(await client.pull(name, `%RETRY%${name}`, 0, 0), 1);
    if (javaScriptEnabled) await assertSound(page);
  });
}

test("with access control, a user sees and changes only what they may", async (t) => {
  const secret = await client.send("precious", "for the owner's eyes");
  await group.admin("createUser", "-b", leader.remoting, "-u", "admin", "-p", "admin-password", "-t", "Super");
  group.signInAs("admin", "admin-password");
  await group.admin("createUser", "-c", "RaftCluster", "-u", "guest", "-p", "guest-password");
  await group.admin(
    "createAcl",
    "-c",
    "RaftCluster",
    "-s",
    "User:guest",
    "-r",
    "Topic:*,Group:*,Cluster:*",
    "-a",
    "Get,List",
    "-d",
    "Allow",
  );
  await group.admin("access", "enforce", "--force");
  await eventually("enforcement", async () => (await fetch(follower.url)).status === 401);

  const url = `${follower.url}messages?topic=precious&id=${secret.id}`;
  await assertSound(await open(t, url, { width: 390, locale: "zh-CN", colorScheme: "dark" }));
  const page = await open(t, url);
  assert.deepEqual(await keyboardProblems(page), []);
  const signIn = async (user, password) => {
    await page.getByLabel("User").fill(user);
    await page.keyboard.press("Tab");
    await page.keyboard.type(password);
    await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
  };
  await signIn("guest", "wrong");
  await waitForText(page, "main", /Wrong user or password/);
  await assertSound(page);
  await signIn("guest", "guest-password");
  await waitForText(page, "header", /guest/);
  assert.equal(page.url(), url);
  assert.doesNotMatch(await page.content(), /eyes/);

  await page.goto(`${follower.url}topics?name=precious`);
  await page.locator("details").evaluateAll((all) => all.forEach((details) => (details.open = true)));
  await page.locator("[name=confirm]").fill("precious");
  await page.getByRole("button", { name: "Delete topic" }).click();
  await page.getByRole("heading", { name: "Not allowed" }).waitFor();
  await assertSound(page);
  assert.match(await topicNames(), /precious/);

  await page.getByRole("button", { name: "Sign out" }).click();
  await page.getByRole("heading", { name: "Sign in" }).waitFor();
  await page.goto(url);
  await signIn("admin", "admin-password");
  await waitForText(page, "main", /for the owner's eyes/);
  await page.setViewportSize({ width: 390, height: 844 });
  await page.goto(`${follower.url}access`);
  await waitForText(page, "main", /guest/);
  await assertSound(page);
});
