// What an operator on call sees: verdicts, causes, history, queue owners and other broker groups.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

import { assertSound, waitForText } from "./support/browser.js";
import { englishTexts } from "./support/english.js";
import { start } from "./support/fixture.js";
import { Group } from "./support/group.js";
import { eventually } from "./support/wait.js";

const { group, open, connect } = await start();

async function assertChinese(t, url, pattern) {
  const page = await open(t, url, { locale: "zh-CN" });
  await waitForText(page, "main", pattern);
  assert.deepEqual(await englishTexts(page), []);
  await assertSound(page);
  await page.close();
}

// This comes first, because no console may have been open before the crash.
test("after a crash, the printed link works, the charts keep their past, and the timeline has the cause", async (t) => {
  const [leader] = await group.healthy();
  const client = await connect(leader);
  await client.createTopic("orders", 2);
  await eventually("some seconds of sends", async () => {
    await client.send("orders", "before the crash");
    return (await group.get(leader, "/rates")).samples.filter((sample) => sample.sendP50Ms).length >= 8;
  });
  await group.kill(leader);
  try {
    const page = await open(t, `${group.state.demo}ui/`);
    await waitForText(page, "#verdict", new RegExp(`no more failures[^]*unsafe to stop a node[^]*${leader.id} is down`));
    // Only the dead leader has measured a send.
    const latency = page.locator(".chart", { hasText: "Send latency" }).locator(".line").first();
    assert.ok((await latency.evaluate((line) => line.getBBox().width)) > 0);
    await assertChinese(t, page.url(), /严重告警[^]*无法联系到/);
    await page.getByRole("link", { name: "Timeline" }).click();
    await waitForText(page, ".cause", /crash/);
    await assertChinese(t, page.url(), /原因：进程退出/);
  } finally {
    group.startNode(leader);
  }
});

test("wipeWritePerm is in the verdict, as a warning", async (t) => {
  const [, follower] = await group.healthy();
  const page = await open(t, follower.url);
  await group.admin("wipeWritePerm", "-b", "RaftNode00");
  await waitForText(page, "#verdict.warning", /because of wipeWritePerm[^]*Warnings[^]*addWritePerm/);
  await assertChinese(t, follower.url, /可用 addWritePerm 恢复/);
  await group.admin("addWritePerm", "-b", "RaftNode00");
  await page.locator("#verdict.good").waitFor();
});

test("a hung consumer is named as its queue's owner, and a conflict is on the overview", async (t) => {
  const [leader, follower] = await group.healthy();
  const [working, hung] = [await connect(leader), await connect(leader)];
  working.queues = [{ brokerName: "RaftNode00", queueId: 0, topic: "orders" }];
  hung.queues = null;
  await working.subscribe("10.0.4.1@working", "billing", "orders");
  await hung.subscribe("10.0.4.2@hung", "billing", "orders");
  for (const queue of [0, 1]) await working.commit("billing", "orders", queue, 0);
  const stuck = await working.send("orders", "stuck", {}, 1);

  const page = await open(t, `${follower.url}groups?name=billing`);
  await waitForText(page, "table:has(.owner)", /orders\s+0\s+\S+@working[^]*orders\s+1\s+probably \S+@hung/);
  await page.goto(`${follower.url}why?id=${stuck.id}`);
  await waitForText(page, ".why-row", /owner: probably \S+@hung/);
  assert.doesNotMatch(await page.innerText("main"), /partial/);
  const { queues } = await group.admin("consumerProgress", "-g", "billing");
  assert.equal(queues.find(({ topic, queueId }) => topic === "orders" && queueId === 0).clientId, "10.0.4.1@working");

  await hung.subscribe("10.0.4.2@hung", "billing", "orders", "paid");
  await page.goto(follower.url);
  await waitForText(page, "#attention", /billing conflicting subscriptions/);
});

test("another broker group is shown while it is healthy, degraded and missing", async (t) => {
  const [, follower] = await group.healthy();
  const other = await Group.start({ brokerName: "RaftNode01" });
  t.after(() => other.stop());
  for (const node of other.nodes) {
    await other.kill(node);
    const conf = join(other.dir, `data/conf/broker-${node.id}.conf`);
    writeFileSync(conf, readFileSync(conf, "utf8").replace(other.state.namesrv, group.state.namesrv));
    other.startNode(node);
  }
  const [leader, ...followers] = await other.healthy();
  const page = await open(t, `${follower.url}cluster`);
  await waitForText(page, "main", /RaftNode00\s+healthy[^]*RaftNode01\s+healthy/);
  await waitForText(await open(t, `${follower.url}why?key=any`), "main", /This answer is partial/);

  await other.kill(leader);
  await waitForText(page, "main", new RegExp(`RaftNode01\\s+unsafe[^]*${leader.id} down[^]*partial`));
  const link = await page.getByRole("link", { name: "Console of RaftNode01" }).evaluate((link) => link.href);
  assert.ok(followers.some((node) => node.url === link));
  await assertChinese(t, page.url(), /信息不完整/);

  for (const node of followers) await other.kill(node);
  await waitForText(page, "main", /RaftNode01\s+missing[^]*retireGroup/);
  await page.goto(follower.url);
  await waitForText(page, "#attention", /RaftNode01 missing/);
});

// This comes last, because the proxy stays down.
test("a hung or dead proxy is a warning, as in admin health", async (t) => {
  const [, follower] = await group.healthy();
  const page = await open(t, follower.url);
  await page.locator("#verdict.good").waitFor();
  const { pid } = group.state.proxy;
  process.kill(pid, "SIGSTOP");
  await waitForText(page, "#verdict.warning", /groupAddress \S+ does not respond/);
  process.kill(pid, "SIGKILL");
  await waitForText(page, "#verdict.warning", /refuses connections/);
  await assertChinese(t, `${follower.url}cluster`, /RaftNode00\s+有警告[^]*组地址不可用/);
});
