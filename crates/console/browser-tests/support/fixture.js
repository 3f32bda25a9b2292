// The group and the browser that the tests of one file share.

import { after } from "node:test";

import { launch, openTab } from "./browser.js";
import { Client } from "./client.js";
import { Group } from "./group.js";

/** Starts both, and stops them after the file's last test. */
export async function start(properties) {
  const [group, browser] = await Promise.all([Group.start(properties), launch()]);
  const clients = [];
  after(async () => {
    clients.forEach((client) => client.close());
    await Promise.all([browser.close(), group.stop()]);
  });
  return {
    group,

    /** Opens `url` in a new tab, which is closed when the test `t` ends. */
    async open(t, url, options) {
      const page = await openTab(browser, options);
      t.after(() => page.close());
      await page.goto(url);
      return page;
    },

    /** Connects a client to a node. */
    async connect(node, language) {
      const client = await Client.connect(node.remoting, language);
      clients.push(client);
      return client;
    },
  };
}
