// The checks that the other tests rely on must reject a bad page.

import assert from "node:assert/strict";
import { test } from "node:test";

import { accessibilityProblems, keyboardProblems, launch, openTab, overflowProblems } from "./support/browser.js";
import { serve } from "./support/servers.js";

test("the page checks find every fault of a bad page", async (t) => {
  const otherPort = await serve(t, (_, response) => response.end());
  const html = `<!doctype html>
    <script>throw new Error("broken")</script>
    <img src="http://127.0.0.1:${otherPort}/"><img src="missing"><iframe src="blocked"></iframe>
    <p style="width: 500px; color: #ccc">Pale and wide</p>
    <button id="skipped" tabindex="-1">A</button><button id="ringless" style="outline: none">B</button><button>C</button>`;
  const port = await serve(t, ({ url }, response) => {
    response
      .writeHead(url === "/" ? 200 : 404, {
        "content-type": "text/html",
        "content-security-policy": "frame-src 'none'",
      })
      .end(html);
  });
  const browser = await launch();
  t.after(() => browser.close());
  const page = await openTab(browser, { width: 390 });
  await page.goto(`http://127.0.0.1:${port}/`);
  await page.locator("iframe").evaluate((frame) => frame.remove());

  const found = [
    await accessibilityProblems(page),
    await overflowProblems(page),
    await keyboardProblems(page),
    page.problems,
  ];
  const report = found.flat().join("\n");
  const logged = ["script error: broken", "Content Security Policy", "request to", "status 404"];
  for (const expected of ["axe color-contrast", "px too wide", 'id="skipped"', 'id="ringless"', ...logged]) {
    assert.ok(report.includes(expected), `${expected} is missing from:\n${report}`);
  }
  assert.equal(found[2].length, 2, "the third button is fine");
});
