// The console while nodes are killed, paused, wiped and out of disk space.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { closeSync, mkdirSync, openSync, rmSync, writeSync } from "node:fs";
import { test } from "node:test";

import { assertSound, markDocument, waitForText } from "./support/browser.js";
import { start } from "./support/fixture.js";
import { eventually } from "./support/wait.js";

const { group, open, connect } = await start();
const HEALTHY = /The group survives 1 more failure/;

const leaderOtherThan = ({ id }) => new RegExp(`^(?!${id})(n\\d) (?:is|has been) the leader`);

test("a follower's page shows the new leader, and the dead leader's page links to the others", async (t) => {
  const [leader, ...followers] = await group.healthy();
  const [atFollower, atLeader] = [await open(t, followers[0].url), await open(t, leader.url, { width: 390 })];
  await waitForText(atFollower, "h1", HEALTHY);
  const assertNotReloaded = await markDocument(atFollower);

  const killedAt = performance.now();
  await group.kill(leader);
  const [, shown] = await waitForText(atFollower, "h1", leaderOtherThan(leader));
  console.log(`the new leader was shown ${Math.round(performance.now() - killedAt)} ms after the kill`);
  assert.equal((await group.get(followers[0], "/leader")).leader, shown);
  await waitForText(atFollower, "#verdict", new RegExp(`survives no more failures[^]*${leader.id} is down`));
  await waitForText(atFollower, `#node-${leader.id}`, /down[^]*Last seen/);
  await assertNotReloaded();
  await assertSound(atFollower);

  const notice = atLeader.getByRole("alert");
  await notice.getByText(`${leader.id} is not responding`).waitFor();
  assert.deepEqual(
    await notice.getByRole("link").evaluateAll((links) => links.map((link) => link.href)),
    followers.map((node) => node.url),
  );
  await assertSound(atLeader);
  await notice.getByRole("link").last().click();
  await waitForText(atLeader, "h1", leaderOtherThan(leader));

  group.startNode(leader);
  await waitForText(atFollower, "h1", HEALTHY);
});

test("the timeline shows the phases of the failover event", async (t) => {
  const [leader, follower] = await group.healthy();
  await (await connect(leader)).send("AfterFailover", "The first send completes the event.");
  const { term } = await group.get(leader, "/leader");
  const event = await eventually("the failover event", async () => {
    return (await group.get(leader, "/events")).events.find(
      (event) => event.kind === "failover" && event.term === term,
    );
  });
  const page = await open(t, `${follower.url}timeline`);
  await waitForText(page, `#term-${term}`, new RegExp(`${event.from} → ${leader.id}`));
  const shown = (await page.locator(`#term-${term} .num`).allTextContents()).map((text) =>
    Number(text.replace(/,| ms$/g, "")),
  );
  const phases = [event.detectMs, event.electMs, event.readyMs];
  assert.deepEqual(shown, [phases[0] + phases[1] + phases[2], ...phases, event.registeredMs, event.firstAckMs]);
  await assertSound(page);
});

test("a paused leader is not responding, and its own page recovers when it resumes", async (t) => {
  const [leader, follower] = await group.healthy();
  const [atFollower, atLeader] = [await open(t, follower.url), await open(t, leader.url)];
  group.signal(leader, "SIGSTOP");
  try {
    await waitForText(atFollower, "h1", leaderOtherThan(leader));
    await waitForText(atFollower, "#verdict", new RegExp(`${leader.id} is not responding: it is paused or hung`));
    await atLeader.getByRole("alert").waitFor();
  } finally {
    group.signal(leader, "SIGCONT");
  }
  await atLeader.getByRole("alert").waitFor({ state: "hidden" });
  await waitForText(atLeader, "h1", HEALTHY);
});

test("a wiped node is fenced, and does not count for the quorum", async (t) => {
  const [leader, survivor, wiped] = await group.healthy();
  const page = await open(t, survivor.url, { colorScheme: "dark" });
  // Without a leader, the wiped node cannot catch up.
  await group.kill(wiped);
  await group.kill(leader);
  rmSync(wiped.store, { recursive: true });
  group.startNode(wiped);
  await waitForText(page, "#verdict", new RegExp(`^No leader: only 1 of 3 nodes can vote[^]*${wiped.id} is fenced`));
  await assertSound(page);

  const atWiped = await open(t, `${wiped.url}topics`, { width: 390 });
  await waitForText(atWiped, "main", /This node is not caught up/);
  await assertSound(atWiped);
  group.startNode(leader);
  await waitForText(page, "h1", HEALTHY);
});

/** Runs a command with a small file system at `dir`, which only that command sees. */
function withSmallDisk(dir) {
  return [
    "unshare",
    "--map-root-user",
    "--mount",
    "sh",
    "-c",
    'mount -t tmpfs -o size=128m tmpfs "$0" && exec "$@"',
    dir,
  ];
}

function fill(path) {
  const file = openSync(path, "w");
  assert.throws(() => {
    for (const block = Buffer.alloc(1 << 20); ;) writeSync(file, block);
  }, /ENOSPC/);
  closeSync(file);
}

const [unshare, ...probe] = withSmallDisk(group.dir);
const skip = spawnSync(unshare, [...probe, "true"]).status !== 0 && "needs user namespaces, to mount a small disk";

test("a node with a full disk uses up the spare failure", { skip }, async (t) => {
  const [leader, node] = await group.healthy();
  await group.kill(node);
  mkdirSync(node.store, { recursive: true });
  group.startNode(node, withSmallDisk(node.store));
  await group.healthy();
  const page = await open(t, leader.url);
  // The path leads into the node's mount namespace.
  fill(["/proc", group.pid(node), "root", node.store, "filler"].join("/"));
  await waitForText(page, "#verdict", new RegExp(`survives no more failures[^]*The disk of ${node.id} is full`));
  await waitForText(page, `#node-${node.id}`, /disk full/);
  await assertSound(page);
});
